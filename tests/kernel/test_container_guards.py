"""Tests that containers cannot join the network as hosts, spoof MAC addresses, or evade policy by other EtherTypes."""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.command.lab.hosts import peer_name
from datapath.netns import run_in
from tests.kernel.edge_world import World
from tests.support.labs import quiet_lab
from tests.support.waiting import eventually_equal

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="agents and namespaces need root")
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
CLOSED = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed}
spec: {podSelector: {}, policyTypes: [Ingress]}
"""
EVERYBODY, NOBODY = "ff:ff:ff:ff:ff:ff", "02:00:00:00:77:77"
EXPERIMENT, ARP, IP_IN_VLAN = "88b7", "0806", "8100 0007 0800"


@pytest.fixture(scope="module")
def world() -> Iterator[World]:
    with quiet_lab(TEXT) as lab:
        made = World(lab)
        eventually_equal(lambda: arrives(made, "A.one", "B.far"), True)
        yield made


def mac(world: World, place: str) -> str:
    return world.run(place, "ip", "-br", "link", "show", "ethwe").split()[2]


def opened(world: World, place: str, *kind: int) -> socket.socket:
    made = run_in(world.path(place), lambda: socket.socket(*kind))
    made.settimeout(0.5)
    return made


def arrives(world: World, sender: str, receiver: str, source: str = "", to: str = EVERYBODY, kind=EXPERIMENT) -> bool:
    raw, token = (socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3)), os.urandom(16)
    head = bytes.fromhex((to + (source or mac(world, sender)) + kind).replace(":", ""))
    with opened(world, sender, *raw) as out, opened(world, receiver, *raw) as into, contextlib.suppress(TimeoutError):
        out.sendto(head + bytes(40) + token, ("ethwe" if "." in sender else "weave", 0))
        while token not in into.recv(2048):
            continue
        return True
    return False


def is_answered(world: World, place: str, address: str, port: int) -> bool:
    """Return whether a TCP connection is accepted or refused, as opposed to dropped."""
    with opened(world, place) as caller:
        return caller.connect_ex((address, port)) in (0, 111)


def test_container_may_send_from_an_unused_mac_but_not_spoof_a_known_one(world: World) -> None:
    for taken in (mac(world, "A.two"), mac(world, "B.far"), peer_name(NAME, "A"), peer_name(NAME, "B")):
        eventually_equal(lambda taken=taken: arrives(world, "A.one", "A.two", taken), False)
    assert arrives(world, "A.one", "B.far", NOBODY)
    world.run("B.far", "ping", "-c1", "-w20", world.address("A.two"))
    world.weave("A", "upgrade", "--force")
    assert not arrives(world, "A.one", "B.far", mac(world, "A.two"))
    assert arrives(world, "B.far", "A.two", to=mac(world, "A.two")), "nobody has learnt the wrong place"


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
    for place, command in (
        ("A", f"link add {bridge} up type bridge"),
        ("A", f"link add plain up master {bridge} type veth peer name eth0 netns {Path(world.path('A.plain')).name}"),
        ("A", f"addr add 172.18.0.1/24 dev {bridge}"),
        ("A.plain", "addr add 172.18.0.2/24 dev eth0"),
        ("A.plain", "link set eth0 up"),
        ("A.plain", "route add default via 172.18.0.1"),
        ("B", f"route add 172.18.0.0/24 via {world.lab.address('A', 'B')}"),
    ):
        world.run(place, "ip", *command.split())
    for call in ((place, world.lab.address(*ends)) for place in ("A.one", "A.plain") for ends in ("AB", "BA")):
        eventually_equal(lambda call=call: [is_answered(world, *call, port) for port in (6783, 6784)], [False, True])
    assert not is_answered(world, "B.far", gateway, 6783)
    assert is_answered(world, "A.one", world.address("B.far"), 6783)
    with opened(world, "A.one", socket.AF_INET, socket.SOCK_DGRAM) as sender:
        for address in (gateway, world.lab.address("B", "A")):
            for port in (6783, 6784):
                sender.sendto(b"hello", (address, port))
    rules = world.run("A", "nft", "list", "table", "inet", "weave-agent-ports").splitlines()
    assert sum("udp" in rule and "packets 2 " in rule for rule in rules) == 2
    world.run("A", "nft", "flush", "ruleset")
    eventually_equal(lambda: is_answered(world, "A.one", gateway, 6783), False)


def test_isolated_container_sends_and_receives_no_non_ip_frames_but_arp(world: World, tmp_path: Path) -> None:
    def passed() -> list[bool]:
        ways = [(place, to) for place in ("A.two", "B.far") for to in (EVERYBODY, mac(world, place))]
        kinds = (ARP, EXPERIMENT, IP_IN_VLAN)
        return [arrives(world, "A.one", place, to=to, kind=kind) for kind in kinds for place, to in ways]

    assert all(passed())
    (tmp_path / "closed.yaml").write_text(CLOSED)
    world.weave("A", "policy", "apply", str(tmp_path / "closed.yaml"))
    eventually_equal(lambda: arrives(world, "A.one", "A.two"), False)
    assert passed() == [True] * 4 + [False] * 8
    for place in ("A.two", "B.far"):
        # No policy selects the host's bridge, so only the receiver's policy applies here.
        for kind in (ARP, EXPERIMENT, IP_IN_VLAN):
            assert arrives(world, "A", place, NOBODY, mac(world, place), kind) == (kind == ARP)
