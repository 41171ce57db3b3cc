"""Tests that containers cannot join the network as hosts, spoof MAC addresses, or evade policy by other EtherTypes."""

import contextlib
import os
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.tools.lab.hosts import peer_name
from datapath.netns import run_in
from tests.kernel.edge_world import World
from tests.support.labs import quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually_equal

pytestmark = NEEDS_PRIVILEGES
NAME = f"wncg{os.getpid()}"
TEXT = f"""
lab = {{ name = "{NAME}", launch = ["--no-dns"] }}
host = [{{ name = "A" }}, {{ name = "B" }}]
link = [{{ a = "A", b = "B" }}]
container = [
    {{ host = "A", name = "one", attach = true }},
    {{ host = "A", name = "two", attach = true }},
    {{ host = "A", name = "plain" }},
    {{ host = "B", name = "far", attach = true }},
    {{ host = "B", name = "twin" }},
]
"""
DENY_INGRESS = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed}
spec: {podSelector: {}, policyTypes: [Ingress]}
"""
BROADCAST_MAC, UNUSED_MAC = "ff:ff:ff:ff:ff:ff", "02:00:00:00:77:77"
EXPERIMENT, ARP, IP_IN_VLAN = "88b7", "0806", "8100 0007 0800"


@pytest.fixture(scope="module")
def world() -> Iterator[World]:
    with quiet_lab(TEXT) as lab:
        world = World(lab)
        eventually_equal(lambda: arrives(world, "A.one", "B.far"), True)
        yield world


def mac(world: World, location: str) -> str:
    return world.run(location, "ip", "-br", "link", "show", "ethwe").split()[2]


def open_socket(world: World, location: str, *kind: int) -> socket.socket:
    sock = run_in(world.path(location), lambda: socket.socket(*kind))
    sock.settimeout(0.5)
    return sock


def arrives(
    world: World, sender: str, receiver: str, source: str = "", to: str = BROADCAST_MAC, kind=EXPERIMENT
) -> bool:
    raw, token = (socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3)), os.urandom(16)
    header = bytes.fromhex((to + (source or mac(world, sender)) + kind).replace(":", ""))
    with (
        open_socket(world, sender, *raw) as send_sock,
        open_socket(world, receiver, *raw) as receive_sock,
        contextlib.suppress(TimeoutError),
    ):
        send_sock.sendto(header + bytes(40) + token, ("ethwe" if "." in sender else "weave", 0))
        while token not in receive_sock.recv(2048):
            continue
        return True
    return False


def gets_response(world: World, location: str, address: str, port: int) -> bool:
    """Return whether a TCP connection is accepted or refused, as opposed to dropped."""
    with open_socket(world, location) as sock:
        return sock.connect_ex((address, port)) in (0, 111)


def test_container_may_send_from_an_unused_mac_but_not_spoof_a_known_one(world: World) -> None:
    for taken in (mac(world, "A.two"), mac(world, "B.far"), peer_name(NAME, "A"), peer_name(NAME, "B")):
        eventually_equal(lambda taken=taken: arrives(world, "A.one", "A.two", taken), False)
    assert arrives(world, "A.one", "B.far", UNUSED_MAC)
    world.run("B.far", "ping", "-c1", "-w20", world.address("A.two"))
    world.weave("A", "upgrade", "--force")
    assert not arrives(world, "A.one", "B.far", mac(world, "A.two"))
    assert arrives(world, "B.far", "A.two", to=mac(world, "A.two")), "the spoofed frame must not poison the MAC tables"


def test_containers_attached_with_a_duplicate_mac_work_and_raise_an_alarm(world: World) -> None:
    shared = mac(world, "A.one")
    world.weave("B", "attach", "--mac", shared, world.path("B.twin"))
    eventually_equal(lambda: f"have the same MAC address {shared}" in alarms(world), True)
    assert arrives(world, "A.one", "A.two")
    assert arrives(world, "B.twin", "B.far")
    world.weave("B", "detach", world.path("B.twin"))
    eventually_equal(lambda: "same MAC" in alarms(world), False)


def alarms(world: World) -> str:
    return " ".join(world.weave("A", "status").split())


def test_containers_cannot_reach_the_agent_ports_of_hosts(world: World) -> None:
    gateway, bridge = world.weave("A", "expose").strip(), "br-0123456789ab"
    world.run("A.one", "ip", "route", "add", "default", "via", gateway)
    # This is what Docker sets up.
    world.run("A", "sysctl", "-qw", "net.ipv4.ip_forward=1")
    for location, command in (
        ("A", f"link add {bridge} up type bridge"),
        ("A", f"link add plain up master {bridge} type veth peer name eth0 netns {Path(world.path('A.plain')).name}"),
        ("A", f"addr add 172.18.0.1/24 dev {bridge}"),
        ("A.plain", "addr add 172.18.0.2/24 dev eth0"),
        ("A.plain", "link set eth0 up"),
        ("A.plain", "route add default via 172.18.0.1"),
        ("B", f"route add 172.18.0.0/24 via {world.lab.address('A', 'B')}"),
    ):
        world.run(location, "ip", *command.split())
    for attempt in ((location, world.lab.address(*ends)) for location in ("A.one", "A.plain") for ends in ("AB", "BA")):
        eventually_equal(
            lambda attempt=attempt: [gets_response(world, *attempt, port) for port in (6783, 6784)], [False, True]
        )
    assert not gets_response(world, "B.far", gateway, 6783)
    assert gets_response(world, "A.one", world.address("B.far"), 6783)
    with open_socket(world, "A.one", socket.AF_INET, socket.SOCK_DGRAM) as sender:
        for address in (gateway, world.lab.address("B", "A")):
            for port in (6783, 6784):
                sender.sendto(b"hello", (address, port))
    rules = world.run("A", "nft", "list", "table", "inet", "weave-agent-ports").splitlines()
    assert sum("udp" in rule and "packets 2 " in rule for rule in rules) == 2
    world.run("A", "nft", "flush", "ruleset")
    eventually_equal(lambda: gets_response(world, "A.one", gateway, 6783), False)


def test_isolated_container_sends_and_receives_no_non_ip_frames_but_arp(world: World, tmp_path: Path) -> None:
    def passed() -> list[bool]:
        destinations = [
            (location, to) for location in ("A.two", "B.far") for to in (BROADCAST_MAC, mac(world, location))
        ]
        kinds = (ARP, EXPERIMENT, IP_IN_VLAN)
        return [arrives(world, "A.one", location, to=to, kind=kind) for kind in kinds for location, to in destinations]

    assert all(passed())
    (tmp_path / "closed.yaml").write_text(DENY_INGRESS)
    world.weave("A", "policy", "apply", str(tmp_path / "closed.yaml"))
    eventually_equal(lambda: arrives(world, "A.one", "A.two"), False)
    assert passed() == [True] * 4 + [False] * 8
    for location in ("A.two", "B.far"):
        # No policy selects the host's bridge, so only the receiver's policy applies here.
        for kind in (ARP, EXPERIMENT, IP_IN_VLAN):
            assert arrives(world, "A", location, UNUSED_MAC, mac(world, location), kind) == (kind == ARP)
