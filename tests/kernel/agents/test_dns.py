"""Tests container DNS with third-party resolvers and real agents, including during a link failure.

Skipped where `dig` or `musl-gcc` is missing; `./setup.sh VENV test` installs them.
"""

import os
import shutil
import signal
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from adapters.shared import agent_process
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.hosts import Lab, peer_name
from core.defaults import DNS_NO_RECURSION_ADDRESS, DNS_SERVER, DNS_SERVER_IPV6
from datapath.devices.dns_port import MAC
from tests.kernel.agents.dns_world import (
    EXTERNAL_ADDRESSES,
    MANY,
    RESPONSIVE,
    SERVERS,
    UNRESPONSIVE,
    UPSTREAM,
    Resolvers,
    assign_bridge_addresses,
    dig,
    lab_text,
    weave,
)
from tests.support.labs import quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually_contains, eventually_equal

pytestmark = [
    NEEDS_PRIVILEGES,
    pytest.mark.skipif(not (shutil.which("dig") and shutil.which("musl-gcc")), reason="needs dig and musl-gcc"),
]
NAME = f"wnn{os.getpid()}"
CUT_S = 30.0
GAP_S = 1.0
"""The gap is below 0.1 s on an idle machine. The test prints the actual time."""
AFTER_S = 12.0
"""Longer than the DNS records of an unreachable host are still served."""
QUERY_LOOP = """
import signal, socket, struct, sys, time
server, *names = sys.argv[1:]
answered, longest = {}, dict.fromkeys(names, 0.0)
def end(*_):
    print(*(longest[name] for name in names), flush=True)
    sys.exit()
while True:
    for name in names:
        query = struct.pack("!HHHHHHB", 7, 256, 1, 0, 0, 0, len(name)) + name.encode() + b"\\5weave\\5local\\0"
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
            client.settimeout(0.1)
            try:
                client.connect((server, 53))
                client.send(query + struct.pack("!HH", 1, 1))
                found = client.recv(512)
            except OSError:
                found = bytes(12)
        now = time.monotonic()
        if found[6:8] != bytes(2):
            longest[name] = max(longest[name], now - answered.get(name, now))
            answered[name] = now
            if len(answered) == len(names) and signal.getsignal(signal.SIGTERM) is not end:
                signal.signal(signal.SIGTERM, end)
                print("answered", flush=True)
        elif name in answered:
            longest[name] = max(longest[name], now - answered[name])
    time.sleep(0.02)
"""
HOLD_PORT = f"""
import socket, time
held = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
held.bind(({SERVERS["B"]!r}, 53))
print("held", flush=True)
time.sleep(600)
"""
OTHER_SERVER = """
import socket
tcp, udp = socket.create_server(("", 53)), socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
udp.bind(("", 53))
print("serves", flush=True)
while True:
    query, source = udp.recvfrom(512)
    question = query[12 : query.index(0, 12) + 5]
    record = bytes.fromhex("c00c 0001 0001 00000001 0004") + socket.inet_aton("192.0.2.99")
    udp.sendto(query[:2] + bytes.fromhex("8180 0001 0001 0000 0000") + question + record, source)
"""
"""A DNS server that binds port 53 on all addresses, as dnsmasq does, and returns one address for every name."""
DENY_ALL = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed}
spec: {podSelector: {}, policyTypes: [Ingress, Egress]}
"""


@pytest.fixture(scope="module")
def resolv_conf(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The `resolv.conf` that all hosts watch. At first, it names no working upstream server."""
    file = tmp_path_factory.mktemp("hosts") / "resolv.conf"
    file.write_text("nameserver 127.0.0.98\n")
    return file


@pytest.fixture(scope="module")
def lab(resolv_conf: Path) -> Iterator[Lab]:
    file = lab_text(NAME, str(resolv_conf))
    with quiet_lab(file) as lab:
        assign_bridge_addresses(lab)
        weave(lab, "A", "dns-add", *MANY, "-h", "Many.weave.local")
        weave(lab, "A", "dns-add", "10.46.1.1", "fd00::1", "-h", "web.weave.local", "--ttl", "7")
        weave(lab, "B", "dns-add", "10.46.1.2", "-h", "db.weave.local", "--port", "_sql._tcp=5432,1,2", "--txt", "a b")
        eventually_contains(lambda: " ".join(dig(lab, "A", "db")), "10.46.1.2")
        eventually_contains(lambda: " ".join(dig(lab, "B", "web") + dig(lab, "B", "many")), MANY[-1])
        yield lab


@pytest.fixture(scope="module")
def resolvers(lab: Lab, tmp_path_factory: pytest.TempPathFactory) -> Resolvers:
    return Resolvers(lab, tmp_path_factory.mktemp("names"))


@pytest.mark.parametrize("location", ["A.a1", "B.b1"])
def test_dig_gets_all_of_fifty_addresses(lab: Lab, location: str) -> None:
    for options in ((), ("+tcp",), ("+noedns",), ("+bufsize=512",)):
        assert dig(lab, location, "mAny.weave.local", *options) == sorted(MANY), options
    truncated = dig(lab, location, "many", "+noedns", "+ignore")
    assert 20 < len(truncated) < 50


def test_dig_resolves_srv_txt_ptr_and_aaaa_records(lab: Lab) -> None:
    assert dig(lab, "A.a1", "_sql._tcp.db.weave.local", "SRV") == sorted(["1", "2", "5432", "db.weave.local."])
    assert dig(lab, "A.a1", "db", "TXT") == ['"a', 'b"']
    assert dig(lab, "B.b1", "-x", MANY[0]) == ["Many.weave.local."]
    assert dig(lab, "B.b1", "-x", "fd00::1") == ["web.weave.local."]
    assert dig(lab, "B.b1", "web", "AAAA") == ["fd00::1"]


def test_glibc_resolves_names_and_addresses_over_udp_and_tcp(resolvers: Resolvers) -> None:
    for options in ("", "options use-vc"):
        output = resolvers.run("A.a1", "getent", "ahostsv4", "many.weave.local", options=options)
        assert sorted({line.split()[0] for line in output.splitlines()}) == sorted(MANY)
        assert resolvers.run("B.b1", "getent", "hosts", "db", options=options).split() == [
            "10.46.1.2",
            "db.weave.local",
        ]
        assert resolvers.run("A.a1", "getent", "hosts", "10.46.1.2", options=options).split()[1] == "db.weave.local"
        assert resolvers.run("A.a1", "getent", "hosts", "nobody.weave.local", options=options) == ""


def test_musl_resolves_ipv4_only_and_dual_stack_names(resolvers: Resolvers) -> None:
    assert resolvers.run("A.a1", resolvers.musl, "db").split() == ["10.46.1.2"]
    assert sorted(resolvers.run("B.b1", resolvers.musl, "web.weave.local").split()) == ["10.46.1.1", "fd00::1"]
    # Before version 1.2.4, musl never retries over TCP. It never returns more than 48 addresses.
    many = resolvers.run("B.b1", resolvers.musl, "many").split()
    assert len(many) > 20
    assert set(many) <= set(MANY)
    assert "does not resolve" in resolvers.run("A.a1", resolvers.musl, "nobody")


def test_busybox_nslookup_resolves_ipv4_and_ipv6_addresses(resolvers: Resolvers) -> None:
    output = resolvers.run("A.a1", "busybox", "nslookup", "web.weave.local", SERVERS["A"])
    assert "10.46.1.1" in output
    assert "fd00::1" in output


def test_external_names_resolve_while_the_first_upstream_server_is_down(
    lab: Lab, resolvers: Resolvers, resolv_conf: Path
) -> None:
    assert lab.run("A", "ip", "addr", "add", "fe80::53/64", "dev", "lo", "nodad").returncode == 0
    before = resolv_conf.read_text()
    with lab.start("A", sys.executable, "-c", UPSTREAM) as upstream:
        assert upstream.stdout is not None
        assert upstream.stdout.readline() == "serves\n"
        resolv_conf.write_text(f"\ufeff# Saved on Windows\r\nnameserver\t{UNRESPONSIVE}\r\nnameserver {RESPONSIVE}\r\n")
        eventually_contains(lambda: weave(lab, "A", "status"), f"{UNRESPONSIVE}:53, [{RESPONSIVE}]:53")
        many = resolvers.run("A.a1", resolvers.musl, "many.example.org").split()
        assert len(many) > 20
        assert set(many) <= set(EXTERNAL_ADDRESSES)
        output = resolvers.run("A.a1", "getent", "ahostsv4", "many.example.org")
        assert sorted({line.split()[0] for line in output.splitlines()}) == sorted(EXTERNAL_ADDRESSES)
        assert EXTERNAL_ADDRESSES[0] in resolvers.run("A.a1", "busybox", "nslookup", "many.example.org", SERVERS["A"])
        upstream.kill()
    resolv_conf.write_text(before)


def test_dns_works_behind_a_host_firewall_that_drops_container_traffic(lab: Lab) -> None:
    hooks = ("prerouting", "input", "forward")
    chains = "".join(f"chain {hook} {{ type filter hook {hook} priority 0; iifname weave drop; }}; " for hook in hooks)
    assert lab.run("A", "nft", f"table inet closed {{ {chains} }}").returncode == 0
    lab.run("A.a1", "ip", "neigh", "flush", "all")
    output = dig(lab, "A.a1", "web") + dig(lab, "A.a1", "web", "+tcp")
    lab.run("A", "nft", "flush", "ruleset")
    assert output == ["10.46.1.1"] * 2
    eventually_contains(lambda: str(dig(lab, "A", "web", "+tcp")), "10.46.1.1")


def test_another_dns_server_can_bind_port_53_and_gets_the_hosts_queries(lab: Lab, resolvers: Resolvers) -> None:
    with lab.start("A", sys.executable, "-c", OTHER_SERVER) as other:
        try:
            assert other.stdout.readline() == "serves\n"
            eventually_contains(lambda: str(dig(lab, "A", "web")), "192.0.2.99")
            assert weave(lab, "A", "dns-args").startswith(f"--dns={DNS_SERVER} ")
            assert dig(lab, "A.a1", "web") == ["10.46.1.1"]
            resolver_config = {"server": DNS_NO_RECURSION_ADDRESS, "options": f"nameserver {SERVERS['A']}"}
            for name, address in (("web", "10.46.1.1"), ("example.org", "192.0.2.99"), ("printer", "192.0.2.99")):
                assert resolvers.run("A.a1", "getent", "ahostsv4", name, **resolver_config).split()[0] == address
            assert "REFUSED" in lab.run("A.a1", "dig", "+tcp", f"@{DNS_NO_RECURSION_ADDRESS}", "example.org").stdout
        finally:
            other.kill()
    eventually_contains(lambda: str(dig(lab, "A", "web")), "10.46.1.1")


def test_dns_server_follows_addresses_added_to_and_removed_from_the_bridge(lab: Lab) -> None:
    lab.run("A", "ip", "addr", "add", "192.0.2.7/32", "dev", "weave")
    eventually_contains(lambda: lab.run("A", "dig", "@192.0.2.7", "+short", "web").stdout, "10.46.1.1")
    lab.run("A", "ip", "addr", "del", "192.0.2.7/32", "dev", "weave")
    eventually_contains(lambda: str("192.0.2.7" in weave(lab, "A", "status")), "False")


def test_dns_works_over_ipv4_and_ipv6_under_a_deny_all_policy(lab: Lab, tmp_path: Path) -> None:
    (tmp_path / "closed.yaml").write_text(DENY_ALL)
    assert "fd00:1::5" in weave(lab, "A", "attach", "fd00:1::5/64", str(lab_kernel.Namespace(NAME, "A", "a1").path))
    weave(lab, "A", "policy", "apply", str(tmp_path / "closed.yaml"))
    eventually_contains(lambda: lab.run("A.a1", "ping", "-c1", "-W1", SERVERS["B"]).stdout, "100% packet loss")
    output = [lab.run("A.a1", "dig", f"@{server}", "+short", "web").stdout for server in (DNS_SERVER, DNS_SERVER_IPV6)]
    weave(lab, "A", "policy", "rm", "closed")
    assert output == ["10.46.1.1\n"] * 2
    eventually_contains(lambda: lab.run("A.a1", "ping", "-c1", "-W1", SERVERS["B"]).stdout, " 0% packet loss")


@pytest.mark.parametrize("is_known", [True, False])
def test_dns_works_for_a_container_that_ignores_arp_from_other_subnets(lab: Lab, is_known: bool) -> None:
    """VPN clients set `arp_ignore=2`. The server confirms a known address by unicast, and finds others by broadcast."""

    def in_container(script: str) -> str:
        result = lab.run("A.a1", "sh", "-ec", script)
        assert result.returncode == 0, result.stderr
        return result.stdout

    # With a permanent entry the container sends no ARP request, from which the server could learn its address.
    address = f"10.47.0.{2 + is_known}"
    permanent = f"ip neigh replace {DNS_SERVER} lladdr {MAC} dev ethwe nud permanent"
    query = f"dig -b {address} @{DNS_SERVER} +short +tries=1 +time=5 web"
    in_container(f"echo 2 >/proc/sys/net/ipv4/conf/all/arp_ignore; ip addr add {address}/12 dev ethwe")
    try:
        if is_known:
            in_container(f"ip neigh flush dev ethwe; {query}; {permanent}")
            # The kernel starts to probe after 5 s, and gives up after 3 s more.
            time.sleep(9)
        assert in_container(f"{permanent}; {query}") == "10.46.1.1\n"
    finally:
        in_container(f"echo 0 >/proc/sys/net/ipv4/conf/all/arp_ignore; ip addr del {address}/12 dev ethwe")
        in_container(f"ip neigh del {DNS_SERVER} dev ethwe")


def test_dns_server_answers_arp_even_if_its_namespace_has_arp_ignore(lab: Lab) -> None:
    agent = agent_process.running_pid(Path(lab.environment("A")["WEAVE_RUNTIME_DIR"]))
    script = f"""for fd in $(find /proc/{agent}/fd -lname 'net:*'); do
        nsenter --net=$fd sh -c 'ip addr | grep {DNS_SERVER} && echo 2 >/proc/sys/net/ipv4/conf/all/arp_ignore'
    done"""
    assert DNS_SERVER in lab.run("A", "sh", "-c", script).stdout
    assert lab.run("A", "ip", "link", "del", "weave-names").returncode == 0
    assert lab.run("A.a1", "ip", "neigh", "flush", "dev", "ethwe").returncode == 0
    eventually_contains(lambda: str(dig(lab, "A.a1", "web")), "10.46.1.1")


def test_deleted_bridge_port_of_the_dns_server_is_recreated(lab: Lab) -> None:
    assert lab.run("A", "ip", "link", "del", "weave-names").returncode == 0
    eventually_contains(lambda: str(dig(lab, "A.a1", "web")), "10.46.1.1")


def test_restarted_agent_serves_local_and_remote_dns_records(lab: Lab) -> None:
    weave(lab, "B", "stop")
    assert "refused" in dig(lab, "B", "db"), "the DNS server must stop with its agent"
    lab.launch("B")
    eventually_contains(lambda: " ".join(dig(lab, "B", "many")), MANY[-1])
    eventually_contains(lambda: " ".join(dig(lab, "B", "db") + dig(lab, "A", "db")), "10.46.1.2 10.46.1.2")


def test_partition_withholds_only_remote_dns_records_until_it_heals(lab: Lab) -> None:
    start = time.monotonic()
    lab.cut("A", "B")
    eventually_contains(lambda: str(dig(lab, "A", "db")), "[]")
    eventually_contains(lambda: str(dig(lab, "B", "web")), "[]")
    while time.monotonic() - start < CUT_S:
        assert dig(lab, "A.a1", "web") == ["10.46.1.1"]
        assert dig(lab, "B.b1", "db") == ["10.46.1.2"]
        time.sleep(1)
    lab.heal("A", "B")
    eventually_equal(lambda: (dig(lab, "A.a1", "db"), dig(lab, "B.b1", "web")), (["10.46.1.2"], ["10.46.1.1"]))


def test_dns_address_in_use_is_fatal_only_if_it_was_set_explicitly(lab: Lab) -> None:
    weave(lab, "B", "stop")
    with lab.start("B", sys.executable, "-c", HOLD_PORT) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == "held\n"
        name = ("--name", peer_name(NAME, "B"), "--nickname", "B", "--resolv-conf", "/dev/null")
        output = weave(lab, "B", "launch", *name, "--dns-listen-address", SERVERS["B"])
        assert f"Unable to start dns server: listen {SERVERS['B']}:53: Address already in use" in output
        lab.launch("B")
        eventually_contains(lambda: weave(lab, "B", "status"), f"Trouble: {SERVERS['B']}:53: Address already in use")
        holder.kill()
    eventually_contains(lambda: str(dig(lab, "B", "db")), "10.46.1.2")


def test_dns_keeps_answering_during_an_agent_upgrade_or_crash(lab: Lab) -> None:
    eventually_contains(lambda: str(dig(lab, "A", "db") + dig(lab, "A", "web")), "10.46.1.2', '10.46.1.1")
    upgraded = longest_gaps(lab, lambda: weave(lab, "A", "upgrade", "--force"))
    pid = agent_process.running_pid(lab_kernel.directory(NAME, "A") / "run")
    assert pid is not None

    def crash() -> None:
        os.kill(pid, signal.SIGKILL)
        lab.launch("A")

    crashed = longest_gaps(lab, crash)
    print(f"longest time without an answer, own and other host's name: upgrade {upgraded}, crash {crashed} s")
    assert max(*upgraded, *crashed) < GAP_S


def longest_gaps(lab: Lab, replace: Callable[[], object]) -> tuple[float, ...]:
    """Return the longest DNS outage for a local and for a remote name while the agent is replaced."""
    with lab.start("A.a1", sys.executable, "-c", QUERY_LOOP, DNS_SERVER, "web", "db") as client:
        assert client.stdout is not None
        assert client.stdout.readline() == "answered\n"
        replace()
        # The neighbours reconnect only after the command has returned.
        eventually_contains(lambda: weave(lab, "A", "status", "connections"), "established")
        time.sleep(AFTER_S)
        client.terminate()
        return tuple(float(word) for word in client.stdout.readline().split())
