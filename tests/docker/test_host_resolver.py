"""Tests how an exposed host's programs resolve containers, on a host that boots a real systemd-resolved."""

import json
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.docker.systemd_host import NEEDS, eventually
from tests.support.download_cache import UnavailableError
from tests.support.resolved_host import MANAGERS, ResolvedHost

pytestmark = NEEDS
NAME, WEB, LAN_SERVER, OURS = "web.weave.local", "10.32.0.7", "192.0.2.53", "127.0.53.53:6753"
LAN_DNS = f"""
import socket
from dnslib import A, DNSRecord, RR
sock = socket.socket(type=socket.SOCK_DGRAM)
sock.bind(("{LAN_SERVER}", 53))
while True:
    data, client = sock.recvfrom(4096)
    query = DNSRecord.parse(data)
    print(query.q.qname, flush=True)
    reply = query.reply()
    if (query.q.qname, query.q.qtype) == ("outside.example.", 1):
        reply.add_answer(RR(query.q.qname, rdata=A("192.0.2.1")))
    sock.sendto(reply.pack(), client)
"""
LAN = f"""
ip netns add lan; ip link add eth0 up type veth peer name eth0 netns lan; ip addr add 192.0.2.2/24 dev eth0
ip -n lan addr add {LAN_SERVER}/24 dev eth0; ip -n lan link set eth0 up; resolvectl dns eth0 {LAN_SERVER}
"""


@contextmanager
def running(directory: Path, suite: str = "bookworm", packages: tuple[str, ...] = ()) -> Iterator[ResolvedHost]:
    """Boot a host with a LAN, an agent and the container `web`."""
    try:
        host = ResolvedHost(directory / "laptop", suite, packages)
    except UnavailableError as error:
        pytest.skip(f"SYSTEMD-RESOLVED IS NOT TESTED: {error}")
    try:
        host.boot()
        host("sh", "-ec", LAN)
        host.spawn("ip", "netns", "exec", "lan", sys.executable, "-c", LAN_DNS, log=directory / "lan-queries")
        host("weave", "launch")
        host("sh", "-ec", f"ip netns add web; weave attach {WEB}/12 web; weave dns-add web -h {NAME}")
        eventually(lambda: resolves_others(host))
        yield host
    finally:
        host.crash()


@pytest.fixture(
    params=["bookworm", pytest.param("sid", marks=pytest.mark.nightly("the newest systemd-resolved"))],
)
def host(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[ResolvedHost]:
    with running(tmp_path, request.param) as host:
        yield host


def resolves_others(host: ResolvedHost) -> bool:
    return host.address_of("outside.example") == "192.0.2.1"


def setting(host: ResolvedHost, name: str, device: str = "weave") -> list[str]:
    return host("resolvectl", name, device).partition("):")[2].split()


def all_settings(host: ResolvedHost) -> list[str]:
    return [host("resolvectl", name) for name in ("dns", "domain", "default-route", "dnssec", "dnsovertls")]


def lookup_check(host: ResolvedHost) -> dict[str, str]:
    findings = json.loads(host.try_run("weave", "doctor", "--json").stdout)
    [finding] = (item for item in findings if "this host's programs" in item["result"])
    return dict(finding)


def test_names_resolve_from_expose_to_hide_and_other_names_throughout(host: ResolvedHost, tmp_path: Path) -> None:
    assert (host.address_of(NAME), setting(host, "dns")) == ("", [])
    host("weave", "expose")
    assert host.address_of(NAME) == WEB, "the command has waited for the registration"
    assert host("getent", "hosts", WEB).split() == [WEB, NAME]
    assert host.try_run("timeout", "3", "getent", "hosts", "10.47.99.99").returncode == 2, "no loop between the servers"
    assert resolves_others(host)
    assert re.findall("nameserver (.*)", host("cat", "/run/systemd/resolve/resolv.conf")) == [LAN_SERVER]
    assert not re.search(r"weave\.local|10\.in-addr", (tmp_path / "lan-queries").read_text())
    assert lookup_check(host)["verdict"] == "ok"

    host("resolvectl", "revert", "weave")
    eventually(lambda: host.address_of(NAME) == WEB)
    host(
        "sh",
        "-ec",
        "systemctl stop systemd-resolved; rm -r /run/systemd/resolve/netif; systemctl start systemd-resolved",
    )
    host("resolvectl", "dns", "eth0", LAN_SERVER)
    eventually(lambda: host.address_of(NAME) == WEB)

    lookups = f"until [ -e /run/upgraded ]; do getent ahostsv4 {NAME} >/dev/null || exit 1; sleep 0.05; done"
    during_upgrade = host.spawn("sh", "-c", lookups, log=tmp_path / "lookups")
    host("sh", "-ec", "weave upgrade --force; touch /run/upgraded")
    assert during_upgrade.wait() == 0, "no lookup fails while the agent is replaced"

    host("weave", "stop")
    assert (setting(host, "dns"), resolves_others(host)) == ([], True)
    host("weave", "launch", "--resume")
    eventually(lambda: host.address_of(NAME) == WEB)

    # An export keeps an address on the bridge, without which systemd-resolved would ignore the bridge by itself.
    host("weave", "service", "export", "web", "8080", "--to", f"{WEB}:80", "--check", "none")
    host("weave", "hide")
    assert (setting(host, "dns"), setting(host, "domain"), host.address_of(NAME)) == ([], [], "")
    assert resolves_others(host)

    host("sh", "-ec", "weave expose; systemctl stop systemd-resolved; weave hide; systemctl start systemd-resolved")
    eventually(lambda: setting(host, "dns") == [])

    host("weave", "expose")
    host("weave", "reset")
    assert "weave" not in host("resolvectl", "domain")


def test_other_servers_and_other_namespaces_are_left_alone(host: ResolvedHost) -> None:
    """An agent in another network namespace shares the machine's sockets, and numbers its interfaces alike."""
    host("resolvectl", "dns", "weave", "192.0.2.54")
    before = all_settings(host)
    host("weave", "expose")
    assert "has another DNS server" in lookup_check(host)["advice"]
    host("weave", "hide")
    assert all_settings(host) == before

    host("resolvectl", "revert", "weave")
    before, index = all_settings(host), host("cat", "/sys/class/net/weave/ifindex")
    register = "from adapters.shared.dns.systemd_resolved import reconcile; print(reconcile('weave', ['weave.local']))"
    in_namespace = f'ip link add weave index {index} up type bridge; {sys.executable} -c "{register}"'
    assert host("unshare", "--net", "sh", "-ec", in_namespace) == "unavailable"
    assert all_settings(host) == before
    assert host(sys.executable, "-c", register) == "registered", "the same call works in the host's own namespace"


@pytest.mark.nightly("further settings of systemd-resolved")
def test_global_dnssec_and_tls_do_not_apply_and_a_bypassed_stub_is_reported(host: ResolvedHost) -> None:
    settings = r"[Resolve]\nDNSSEC=yes\nDNSOverTLS=yes\n"
    host("sh", "-ec", f"printf '{settings}' >/etc/systemd/resolved.conf; systemctl restart systemd-resolved")
    host("sh", "-ec", "weave expose 100.64.0.1/24; weave dns-add 100.64.0.7 -h cgnat.weave.local")
    assert host.address_of(NAME) == WEB
    assert host("getent", "hosts", "100.64.0.7").split()[1] == "cgnat.weave.local"
    host("ln", "-sf", "/run/systemd/resolve/resolv.conf", "/etc/resolv.conf")
    finding = lookup_check(host)
    assert (finding["verdict"], "stub-resolv.conf" in finding["advice"]) == ("look", True)


@pytest.mark.nightly("further network managers")
@pytest.mark.parametrize("manager", ["systemd-networkd", "NetworkManager"])
def test_names_survive_a_restart_of_the_network_manager(manager: str, tmp_path: Path) -> None:
    with running(tmp_path, packages=MANAGERS) as host:
        # systemd-networkd then manages the bridge. With a writable /sys, both would wait for udev.
        network = r"[Match]\nName=weave\n[Network]\nKeepConfiguration=yes\nConfigureWithoutCarrier=yes\n"
        host("sh", "-ec", f"mkdir /etc/systemd/network; printf '{network}' >/etc/systemd/network/all.network")
        host("mount", "-o", "remount,bind,ro", "/sys")
        command = {
            "systemd-networkd": host.program("usr/lib/systemd/systemd-networkd", host.root),
            "NetworkManager": host.program("usr/sbin/NetworkManager", host.root) + " --no-daemon",
        }[manager]
        host.add_service(manager, f"ExecStart={command}\n")
        host("sh", "-ec", f"systemctl daemon-reload; systemctl start {manager}")
        is_managed = {
            "systemd-networkd": "grep -qs all.network /run/systemd/netif/links/$(cat /sys/class/net/weave/ifindex)",
            "NetworkManager": host.program("usr/bin/nmcli", host.root) + " device | grep -q '^weave '",
        }[manager]
        eventually(lambda: host.succeeds("sh", "-c", is_managed))
        host("weave", "expose")
        eventually(lambda: host.address_of(NAME) == WEB)
        for _ in range(2):
            host("systemctl", "restart", manager)
            eventually(lambda: host.succeeds("sh", "-c", is_managed))
            eventually(lambda: host.address_of(NAME) == WEB)
        host("weave", "hide")
        eventually(lambda: OURS not in setting(host, "dns"))


@pytest.mark.nightly("a further resolver")
def test_the_printed_lines_work_for_dnsmasq_and_no_file_is_changed(tmp_path: Path) -> None:
    with running(tmp_path, packages=MANAGERS) as host:
        host("sh", "-ec", "systemctl stop systemd-resolved; rm /etc/resolv.conf")
        host("sh", "-ec", "echo nameserver 127.0.0.1 >/etc/resolv.conf")
        files = "find /etc -type f | sort | xargs sha256sum"
        before = host("sh", "-c", files)
        printed = host("script", "--quiet", "--return", "--command", "weave expose", "/dev/null")
        assert host("sh", "-c", files) == before
        assert lookup_check(host)["verdict"] == "info"
        (tmp_path / "weave.conf").write_text("\n".join(line.strip() for line in printed.splitlines()[2:]))
        options = f"--no-resolv --server={LAN_SERVER} --stop-dns-rebind --listen-address=127.0.0.1 --bind-interfaces"
        dnsmasq = f"{host.program('usr/sbin/dnsmasq', host.root)} --no-daemon {options} -C {tmp_path}/weave.conf"
        host.spawn("sh", "-c", dnsmasq, log=tmp_path / "dnsmasq")
        eventually(lambda: host.address_of(NAME) == WEB)
        assert lookup_check(host)["verdict"] == "ok"
