"""Tests policies on Docker's bridges, with real packets."""

import json
import select
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import compress

import pytest
from dnslib import DNSRecord

from tests.chaos.probes import DENIED_TIMEOUT_S
from tests.docker.versions.both_dockers import NEWEST_AND_NIGHTLY_OLDER
from tests.docker.versions.docker_pair import DNS_SERVER, EXTERNAL, PRIVATE, address_of, remove_containers
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.docker.versions.policy_lab import (
    API,
    ELSEWHERE,
    HOSTS,
    HOSTS_IPV6,
    OTHER_PORT,
    OUTSIDE_IPV6,
    PORT,
    PolicyLab,
    namespace_of,
    network_policy,
    policy_lab,
)
from tests.support.busybox import IMAGE
from tests.support.docker_host import DockerHost, eventually
from tests.support.waiting import eventually_equal

ONLY_API = network_policy(
    "only-api", {"app": "x"}, egress=[{"to": [{"ipBlock": {"cidr": f"{API}/32"}}], "ports": [{"port": PORT}]}]
)
FILTERS = "for link in $(ls /sys/class/net); do tc filter show dev $link ingress; done"
SYSLOG_PORT = 514
TALK = f"busybox syslogd -n -R {ELSEWHERE}:{SYSLOG_PORT} & while :; do echo .; sleep 0.01; done | busybox logger -t $0"
"""Sends a datagram with its first argument every 10 ms."""


@pytest.fixture(scope="module", params=NEWEST_AND_NIGHTLY_OLDER)
def running(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[PolicyLab]:
    with policy_lab(request.param, tmp_path_factory.mktemp("coverage")) as lab:
        lab.servers.start(lab.outside, (SYSLOG_PORT,))
        yield lab


@pytest.fixture
def lab(running: PolicyLab) -> Iterator[PolicyLab]:
    yield running
    remove_containers(running.hosts)


def has_hold(host: DockerHost) -> bool:
    return "weave-hold" in host("nft", "list", "tables")


def covered_ports(host: DockerHost) -> int:
    return host("sh", "-c", FILTERS).count("weave:from_secondary")


def signal_agent(host: DockerHost, name: str) -> None:
    host("sh", "-c", f"read pid _ </run/weave/weave.pid; kill -{name} $pid")


def talk(host: DockerHost, name: str, *options: str) -> None:
    host("docker", "run", "-d", f"--name={name}", "--stop-signal=KILL", *options, IMAGE, "sh", "-c", TALK, name)


def heard(lab: PolicyLab, name: str) -> int:
    return sum(f" {name}:".encode() in message for message in lab.servers.received)


def assert_silent(lab: PolicyLab, name: str) -> None:
    """Check that no datagram of a container has arrived by the time that 20 more of the container `control` have."""
    before = heard(lab, "control")
    eventually(lambda: heard(lab, "control") > before + 20)
    assert heard(lab, name) == 0


def test_egress_policy_holds_on_every_kind_of_attachment_until_it_is_removed(lab: PolicyLab) -> None:
    host = lab.hosts[0]
    host("docker", "network", "create", "-dweavenet", "--ipam-driver=null", "shop")
    host("docker", "network", "create", "local")
    containers = [
        lab.run(host, "flat", "--net=weave", "-lapp=x", f"-p8080:{PORT}"),
        lab.run(host, "named", "--net=shop", "-lapp=x"),
        lab.run(host, "proxied", "-lapp=x", is_proxied=True),
        lab.run(host, "both", "--net=local", "-lapp=x"),
    ]
    host("docker", "network", "connect", "weave", "both")
    other = lab.run(host, "other", "--net=weave", f"-p8081:{PORT}")
    lab.enforce()
    assert covered_ports(host) == 0
    assert all(lab.reaches(container, ELSEWHERE) for container in containers)

    assert lab.enforce(ONLY_API).startswith("The file cuts:"), "any warning would come first"
    forbidden = ((ELSEWHERE, PORT), (API, OTHER_PORT), (HOSTS[0], PORT), (HOSTS[0], 8081), (PRIVATE, 53))
    with ThreadPoolExecutor(20) as pool:
        assert all(
            pool.map(lambda pair: lab.is_denied(pair[0], *pair[1]), ((c, to) for c in containers for to in forbidden))
        )
    for container in containers:
        assert lab.reaches(container, API)
        assert container.resolve("outside.example") == [EXTERNAL]
    assert containers[0].connects(EXTERNAL, 53, 5)
    assert not containers[0].connects(PRIVATE, 53, 0.5)
    assert [host("weave", "why", "flat", f"{it}:53")[:6] for it in (EXTERNAL, PRIVATE)] == ["allowe", "denied"]
    assert lab.reaches(lab.outside, HOSTS[0], 8080)
    assert lab.reaches(other, ELSEWHERE)
    assert f"default/named to {ELSEWHERE} on 80/tcp" in host("weave", "policy", "drops")

    lab.enforce()
    assert all(lab.reaches(container, ELSEWHERE) for container in containers)
    assert covered_ports(host) == 0


def test_policy_sees_the_real_client_behind_the_userland_proxy(lab: PolicyLab) -> None:
    def assert_admits(admitted: set[str], *blocks: str) -> None:
        lab.enforce(
            network_policy("db", {"app": "db"}, ingress=[{"from": [{"ipBlock": {"cidr": it}} for it in blocks]}])
        )
        with ThreadPoolExecutor(len(clients)) as pool:
            arrived = pool.map(lambda name: connects(name, is_expected=name in admitted), clients)
            assert set(compress(clients, arrived)) == admitted
        answers = {name: host("weave", "why", name, f"{target}:5432") for name, (_, target) in clients.items()}
        assert {name for name, answer in answers.items() if answer.startswith("allowed")} == admitted, answers

    def connects(name: str, *, is_expected: bool) -> bool:
        client, target = clients[name]
        source = "" if name == "other" else name
        return lab.arrives(client, (target, 5432), socket.SOCK_STREAM, is_expected=is_expected, source=source)

    host = lab.hosts[0]
    lab.run(host, "db", "--net=weave", "-lapp=db", f"-p5432:{PORT}")
    # By the name that `weave why` knows. The host masquerades `ELSEWHERE`, as Tailscale does with a tailnet.
    clients = {
        "127.0.0.1": (namespace_of(host), "127.0.0.1"),
        "other": (lab.run(host, "other", "--net=weave"), HOSTS[0]),
        API: (lab.outside, HOSTS[0]),
        ELSEWHERE: (lab.outside, HOSTS[0]),
        OUTSIDE_IPV6: (lab.outside, HOSTS_IPV6[0]),
    }
    masquerading = f"type nat hook postrouting priority 90; ip saddr {ELSEWHERE} masquerade"
    host("nft", f"table ip tailnet {{ chain outward {{ {masquerading}; }}; }}")
    try:
        assert_admits({"127.0.0.1"}, "127.0.0.1/32")
        assert f"{OUTSIDE_IPV6} to default/db on 80/tcp" in host("weave", "policy", "drops")
        assert_admits({API, "other"}, f"{API}/32", "172.16.0.0/12")
        assert_admits({ELSEWHERE, OUTSIDE_IPV6}, f"{ELSEWHERE}/32", f"{OUTSIDE_IPV6}/128")
    finally:
        host("nft", "delete table ip tailnet")


def test_neighbour_on_the_bridge_cannot_pose_as_an_allowed_container(lab: PolicyLab) -> None:
    host = lab.hosts[0]
    lab.run(host, "db", "-lapp=db", is_proxied=True)
    lab.run(host, "app", "--net=weave", "-lapp=app")
    plain, app = lab.run(host, "plain"), address_of(host, "app")
    host("nsenter", f"--net=/proc/{plain.process.name}/ns/net", "ip", "addr", "add", app, "dev", "eth0")
    lab.enforce(
        network_policy("db", {"app": "db"}, ingress=[{"from": [{"podSelector": {"matchLabels": {"app": "app"}}}]}])
    )
    assert not lab.arrives(
        plain, (address_of(host, "db", "bridge"), PORT), socket.SOCK_DGRAM, is_expected=False, source=app
    )
    assert "with a source address of the overlay" in host("weave", "policy", "drops")


def test_selector_admits_a_proxy_on_a_local_bridge_but_not_the_next_holder_of_its_address(lab: PolicyLab) -> None:
    host = lab.hosts[0]
    host("docker", "network", "create", "--subnet=172.30.0.0/24", "proxy")
    clients = {name: lab.run(host, name, "--net=proxy", f"-lapp={name}") for name in ("site", "proxy", "other")}
    for name in clients:
        host("docker", "network", "connect", "weave", name)
    site, proxy = (address_of(host, name, "proxy") for name in ("site", "proxy"))
    by_label = {"podSelector": {"matchLabels": {"app": "proxy"}}}
    report = lab.enforce(network_policy("site", {"app": "site"}, ingress=[{"from": [by_label]}]))
    assert "the host's own programs to site; to admit them" in report
    eventually(lambda: lab.reaches(clients["proxy"], site))
    assert lab.is_denied(clients["other"], site)
    verdicts = [host("weave", "why", name, f"{site}:{PORT}").partition(":")[0] for name in ("proxy", "other")]
    assert verdicts == ["allowed", "denied"]

    signal_agent(host, "STOP")
    try:
        host("nsenter", f"--net=/proc/{clients['proxy'].process.name}/ns/net", "ip", "addr", "flush", "to", proxy)
        heir = lab.run(host, "heir", "--net=proxy")
        host("nsenter", f"--net=/proc/{heir.process.name}/ns/net", "ip", "addr", "add", proxy, "dev", "eth0")
        assert lab.is_denied(heir, site, source=proxy)
    finally:
        signal_agent(host, "CONT")


def test_ban_ends_a_running_flow_at_a_published_udp_port(lab: PolicyLab) -> None:
    def admit(address: str) -> None:
        lab.enforce(
            network_policy("game", {"app": "game"}, ingress=[{"from": [{"ipBlock": {"cidr": f"{address}/32"}}]}])
        )

    game = lab.run(lab.hosts[0], "game", "--net=weave", "-lapp=game", "-p7001:7001/udp")
    admit(API)
    with game.open_socket(socket.SOCK_DGRAM) as server, lab.outside.open_socket(socket.SOCK_DGRAM) as player:
        server.bind(("", 7001))
        player.bind((API, 0))
        player.sendto(b"join", (HOSTS[0], 7001))
        client = server.recvfrom(10)[1]
        admit(ELSEWHERE)
        server.sendto(b"state", client)
        player.sendto(b"move", (HOSTS[0], 7001))
        assert not select.select([server], [], [], DENIED_TIMEOUT_S)[0]


@pytest.mark.parametrize("resolver", [EXTERNAL, "127.0.0.2"], ids=["on the LAN", "on loopback"])
def test_external_names_resolve_only_while_some_external_address_is_allowed(lab: PolicyLab, resolver: str) -> None:
    def resolves(source: str, server: str) -> bool:
        with container.open_socket(socket.SOCK_DGRAM) as sock, suppress(PermissionError):
            sock.bind((source, 0))
            sock.sendto(DNSRecord.question("outside.example").pack(), (server, 53))
            return bool(select.select([sock], [], [], 2)[0] and DNSRecord.parse(sock.recv(512)).rr)
        return False

    host = lab.hosts[0]
    if resolver != EXTERNAL:
        host.spawn("python3", "-c", DNS_SERVER, resolver, log=host._directory / "dns.log")
    host("docker", "network", "create", "local")
    host("sh", "-ec", f"echo nameserver {resolver} >/run/resolv.conf")
    try:
        container = lab.run(host, "app", "--net=weave", "-lapp=x")
    finally:
        host("sh", "-ec", f"echo nameserver {EXTERNAL} >/run/resolv.conf")
    lab.run(lab.hosts[1], "far", "--net=weave")
    lab.run(host, "near", "--net=local")
    host("docker", "network", "connect", "local", "app")
    ways = (("", "127.0.0.11"), ("127.0.0.12", "127.0.0.11"), ("", "169.254.53.53"), ("", EXTERNAL))

    lab.enforce(network_policy("closed", {"app": "x"}, egress=[]))
    eventually_equal(lambda: container.resolve("far"), [address_of(lab.hosts[1], "far")])
    eventually_equal(lambda: container.resolve("near"), [address_of(host, "near", "local")])
    assert [way for way in ways if resolves(*way)] == []
    assert "resolves no external names" in host("weave", "why", "app", f"{EXTERNAL}:53/udp")

    lab.enforce(ONLY_API)
    eventually(lambda: all(resolves(*way) for way in ways[:3]))


def test_interface_that_is_no_veth_pair_is_reported(lab: PolicyLab) -> None:
    host = lab.hosts[0]
    if not host.succeeds("sh", "-ec", "ip link add probe link eth1 type macvlan; ip link delete probe"):
        pytest.skip("this kernel has no macvlan")
    host(
        "docker",
        "network",
        "create",
        "-dmacvlan",
        "-oparent=eth1",
        "--subnet=198.18.10.0/24",
        "--ip-range=198.18.10.128/25",
        "--gateway=198.18.10.1",
        "lan",
    )
    container = lab.run(host, "camera", "--net=lan", "-lapp=x")
    host("docker", "network", "connect", "weave", "camera")
    eventually(lambda: "camera" in lab.enforce(ONLY_API))
    assert "own network lan" in json.loads(host("weave", "policy", "ls", "--json"))[0]["Uncovered"][0]
    assert "! does not cover all interfaces of camera" in host("weave", "policy", "ls")
    assert "policies apply only on the overlay" in host.try_run("weave", "doctor").stdout
    assert lab.reaches(container, ELSEWHERE)
    assert host("weave", "why", "camera", f"{ELSEWHERE}:{PORT}").startswith("allowed")


def test_no_datagram_escapes_at_a_start_or_while_networks_change(lab: PolicyLab) -> None:
    host = lab.hosts[0]
    lab.enforce(ONLY_API)
    for name in ("shop", "blog"):
        host("docker", "network", "create", "-dweavenet", "--ipam-driver=null", name)
    talk(host, "control", "--net=weave")
    talk(host, "closed", "--net=shop", "-lapp=x")
    for command in ("restart closed", "network connect blog closed", "network disconnect shop closed"):
        host("docker", *command.split())
        assert_silent(lab, "closed")
    assert lab.reaches(namespace_of(host, "closed"), API)
    eventually(lambda: not has_hold(host))


@pytest.mark.parametrize(
    ("ending", "step"),
    [
        ("kill", "hold"),
        ("kill", "port"),
        ("kill", "programs"),
        ("stop", "port"),
        pytest.param("stop", "hold", marks=pytest.mark.nightly("a further combination")),
        pytest.param("stop", "programs", marks=pytest.mark.nightly("a further combination")),
    ],
)
def test_agent_that_ends_during_a_start_releases_no_port_early(lab: PolicyLab, step: str, ending: str) -> None:
    host, name = lab.hosts[0], f"closed-{step}-{ending}"
    lab.enforce(ONLY_API)
    talk(host, "control", "--net=weave")
    has_happened = {
        "hold": "nft list tables | grep -q weave-hold",
        "port": "[ $(ls /sys/class/net/docker_gwbridge/brif | wc -l) = 2 ]",
        "programs": f"({FILTERS}) | grep -q from_secondary",
    }[step]
    end = "kill -KILL $pid" if ending == "kill" else "weave stop 2>&1"
    script = f"read pid _ </run/weave/weave.pid; until {has_happened} || [ -e /run/started ]; do :; done; {end}"
    host("rm", "-f", "/run/started")
    with ThreadPoolExecutor(1) as pool:
        ended = pool.submit(host, "sh", "-c", script)
        options = ("-d", f"--name={name}", "--stop-signal=KILL", "--net=weave", "-lapp=x")
        has_started = host.succeeds("docker", "run", *options, IMAGE, "sh", "-c", TALK, name)
        host("touch", "/run/started")
        output = ended.result()
    assert_silent(lab, name)
    assert ("new containers on Docker's bridges have no network" in host.try_run("weave", "doctor").stdout) == has_hold(
        host
    )
    # On a busy machine, the start may outlast the patience of `weave stop`.
    assert ending == "kill" or ("have no network" in output) == has_hold(host)
    unrelated = lab.run(host, "unrelated")

    host("weave", "launch", "--resume")
    eventually(lambda: not has_hold(host))
    assert_silent(lab, name)
    eventually(lambda: lab.reaches(unrelated, ELSEWHERE))
    assert not has_started or lab.reaches(namespace_of(host, name), API)


def test_policy_holds_without_an_agent_and_reset_leaves_nothing(lab: PolicyLab) -> None:
    host = lab.hosts[0]
    lab.enforce(ONLY_API)
    talk(host, "control")
    host.proxied("run", "-d", "--name=shimmed", "--stop-signal=KILL", "-lapp=x", IMAGE, "sh", "-c", TALK, "shimmed")
    for command in ("stop", "launch --resume"):
        host("weave", *command.split())
        time.sleep(1)
        assert_silent(lab, "shimmed")
    assert covered_ports(host) == 1
    signal_agent(host, "KILL")
    host("nft", "add", "table", "bridge", "weave-hold")
    host("weave", "reset", "--force")
    assert (covered_ports(host), has_hold(host)) == (0, False)
