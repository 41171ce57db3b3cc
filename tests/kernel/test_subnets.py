"""Tests subnet isolation on two hosts: containers cannot reach another subnet, even by spoofing or forwarding."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from adapters.command.lab import kernel as lab_kernel
from adapters.shared import agent_process
from datapath.netns import run_in
from tests.kernel import forged
from tests.kernel.edge_world import World
from tests.kernel.forged import ARP, EVERYBODY, IPV4, IPV6, STRANGE, TAG, claim, ethernet, heard, packet, question
from tests.kernel.packets_each_ms import Pings
from tests.support.labs import consensus, lab_file, quiet_lab
from tests.support.waiting import eventually_equal

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="agents and namespaces need root")
NAME = f"wni{os.getpid()}"
ADDRESSES = {
    "A.red1": ("10.2.1.1/24", "fd00:1::1/64"),
    "A.green1": ("10.2.2.1/24", "fd00:2::1/64"),
    "A.plain1": ("10.32.0.1/12",),
    "A.both": ("10.2.1.9/24", "10.2.2.9/24"),
    "B.red2": ("10.2.1.2/24", "fd00:1::2/64"),
    "B.green2": ("10.2.2.2/24", "fd00:2::2/64"),
    "B.plain2": ("10.32.0.2/12",),
}
"""The containers' addresses: two applications in separate subnets, one container in both, two in the default subnet."""
TEXT = lab_file(NAME, "AB", launch=(*consensus(2), "--no-dns"), attached=ADDRESSES)
MULTICAST, MULTICAST_MAC = "224.1.2.3", "01:00:5e:01:02:03"
ALL_NODES, ALL_NODES_MAC = "ff02::1", "33:33:00:00:00:01"
ELSEWHERE, DOCKERS = "172.31.0.9", "172.17.0.2"
"""Addresses that no container here has. The second could be a container's address on Docker's default network."""


@pytest.fixture(scope="module")
def world() -> Iterator[World]:
    with quiet_lab(TEXT) as lab:
        made = World(lab)
        for place, other in (("A.red1", "10.2.1.2"), ("A.green1", "10.2.2.2"), ("A.plain1", "10.32.0.2")):
            eventually_equal(lambda place=place, other=other: pings(made, place, other), True)  # type: ignore[misc]
        yield made


def pings(world: World, place: str, address: str) -> bool:
    return world.try_to(place, "ping", "-c1", "-W1", "-q", address).returncode == 0


def mac(world: World, place: str) -> str:
    return world.run(place, "ip", "-o", "link", "show", "ethwe").split("link/ether ")[1].split()[0]


def is_cut_off(world: World, place: str, address: str) -> bool:
    return world.try_to(place, "ping", "-c1", f"-W{forged.GRACE_S}", "-q", address).returncode != 0


def who_hears(world: World, sender: str, frames: dict[str, bytes]) -> dict[str, set[str]]:
    """Send frames, and return for each frame's name the containers that received it."""
    others = {world.path(place): place for place in ADDRESSES if place != sender}
    found = heard(world.path(sender), tuple(frames.values()), others)
    return {name: {others[path] for path in found[number]} for number, name in enumerate(frames)}


def test_all_frames_pass_within_a_subnet_and_reach_multihomed_containers(world: World) -> None:
    own = mac(world, "A.red1")
    frames = {
        "broadcast": ethernet(own, EVERYBODY, IPV4, packet("10.2.1.1", "255.255.255.255")),
        "multicast": ethernet(own, MULTICAST_MAC, IPV4, packet("10.2.1.1", MULTICAST)),
        "question": ethernet(own, EVERYBODY, ARP, question("10.2.1.1", own, "10.2.1.77")),
    }
    assert who_hears(world, "A.red1", frames) == {name: {"B.red2", "A.both"} for name in frames}
    in_vlan = (7).to_bytes(2, "big") + IPV4.to_bytes(2, "big") + packet("192.168.7.1", "192.168.7.255")
    strange = {
        "any ethertype": ethernet(own, EVERYBODY, STRANGE, b""),
        "a VLAN": ethernet(own, EVERYBODY, TAG, in_vlan),
    }
    assert all({"B.red2", "A.both"} <= who for who in who_hears(world, "A.red1", strange).values())
    assert pings(world, "A.red1", "fd00:1::2")
    assert pings(world, "B.green2", "10.2.2.9")


def test_default_subnet_allows_manual_link_local_and_dhcp_source_addresses(world: World) -> None:
    own = mac(world, "A.plain1")
    frames = {
        "by hand": ethernet(own, mac(world, "B.plain2"), IPV4, packet("192.168.7.1", "192.168.7.2")),
        "link": ethernet(own, ALL_NODES_MAC, IPV6, packet("fe80::1", ALL_NODES)),
        "dhcp": ethernet(own, EVERYBODY, IPV4, packet("0.0.0.0", "255.255.255.255")),
    }
    assert who_hears(world, "A.plain1", frames) == {name: {"B.plain2"} for name in frames}


@pytest.mark.parametrize("attacker", ["A.red1", "A.plain1"])
def test_spoofed_frames_do_not_reach_another_subnet(world: World, attacker: str) -> None:
    """The attacker is root in a container, and has a raw socket."""
    own, mine = mac(world, attacker), ADDRESSES[attacker][0].partition("/")[0]
    frames: dict[str, bytes] = {}
    for victim in ("A.green1", "B.green2"):
        address, victims = ADDRESSES[victim][0].partition("/")[0], mac(world, victim)
        for source in (mine, "10.2.2.77", ELSEWHERE, "0.0.0.0"):
            for target in (address, mine, DOCKERS, "10.2.2.255", "255.255.255.255", MULTICAST):
                for receiver in (victims, EVERYBODY, MULTICAST_MAC):
                    text = f"{source} to {target} at {receiver}"
                    frames[text] = ethernet(own, receiver, IPV4, packet(source, target))
            frames[f"{source} asks {address}"] = ethernet(own, victims, ARP, question(source, own, address))
        for source in ("fe80::1", "fd00:1::1", "fd00:2::77", "2001:db8::1"):
            for target in ("fe80::2", "fd00:2::1", "2001:db8::2", ALL_NODES):
                for receiver in (victims, ALL_NODES_MAC):
                    text = f"{source} to {target} at {receiver}"
                    frames[text] = ethernet(own, receiver, IPV6, packet(source, target))
        inner = (IPV4).to_bytes(2, "big") + packet("10.2.2.77", address)
        tagged = bytes(2) + inner
        frames[f"tagged to {address}"] = ethernet(own, victims, TAG, tagged)
        twice = bytes(2) + TAG.to_bytes(2, "big") + tagged
        frames[f"tagged twice to {address}"] = ethernet(own, victims, TAG, twice)
    for address in ("10.2.2.1", "10.2.2.77", "fd00:2::1"):
        for receiver in (EVERYBODY, mac(world, "A.both"), mac(world, "B.green2")):
            frames[f"{address} is mine, to {receiver}"] = ethernet(own, receiver, *claim(address, own))
    found = who_hears(world, attacker, frames)
    assert {name: places for name, places in found.items() if places & {"A.green1", "B.green2"}} == {}
    lies = {name: places for name, places in found.items() if "10.2.2.77" in name or "is mine" in name}
    assert len(lies) > len(frames) / 5
    assert not any(lies.values()), "who is in both subnets is not lied to about either"


def test_manual_route_or_address_does_not_reach_another_subnet(world: World) -> None:
    """The attacker is root in a container, and has `CAP_NET_ADMIN`."""
    with world.route("A.red1", "10.2.2.0/24", "dev", "ethwe"):
        for victim in ("10.2.2.1", "10.2.2.2", "10.2.2.9"):
            assert is_cut_off(world, "A.red1", victim)
        world.run("A.red1", "ip", "addr", "add", "10.2.2.66/24", "dev", "ethwe")
        for victim in ("10.2.2.1", "10.2.2.2", "10.2.2.9"):
            assert is_cut_off(world, "A.red1", victim)
        world.run("A.red1", "ip", "addr", "del", "10.2.2.66/24", "dev", "ethwe")
    assert pings(world, "A.red1", "10.2.1.9")


def test_multihomed_container_cannot_route_between_its_subnets(world: World) -> None:
    world.run("A.both", "sysctl", "-qw", "net.ipv4.ip_forward=1")
    with (
        world.route("A.red1", "10.2.2.0/24", "via", "10.2.1.9"),
        world.route("A.green1", "10.2.1.0/24", "via", "10.2.2.9"),
    ):
        assert is_cut_off(world, "A.red1", "10.2.2.1")
    assert pings(world, "A.both", "10.2.1.2")
    assert pings(world, "A.both", "10.2.2.2")


def test_multicast_does_not_cross_subnets(world: World) -> None:
    """Weave Net guarantees this for unprivileged programs, with rules in each container."""

    def join() -> socket.socket:
        ear = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        ear.bind(("", 4242))
        index = socket.if_nametoindex("ethwe")
        membership = socket.inet_aton(MULTICAST) + bytes(4) + index.to_bytes(4, "little")
        ear.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)
        ear.settimeout(forged.GRACE_S)
        return ear

    def say() -> None:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as mouth:
            mouth.sendto(b"hello", (MULTICAST, 4242))

    for place, may_hear in (("B.red2", True), ("A.both", True), ("A.green1", False), ("B.plain2", False)):
        with run_in(world.path(place), join) as ear:
            run_in(world.path("A.red1"), say)
            try:
                assert ear.recvfrom(16)[0] == b"hello"
                assert may_hear, place
            except TimeoutError:
                assert not may_hear, place


def test_subnet_isolation_drops_are_counted_in_metrics(world: World) -> None:
    program = "import urllib.request as u; print(u.urlopen('http://127.0.0.1:6782/metrics').read().decode())"
    done = subprocess.run(
        ("nsenter", f"--net={world.path('A')}", "python3", "-c", program), capture_output=True, text=True, check=True
    )
    line = next(line for line in done.stdout.splitlines() if 'reason="subnet"' in line)
    assert float(line.split()[-1]) > 0


@contextmanager
def pings_each_ms(world: World, place: str, address: str) -> Iterator[Pings]:
    """Send 1,000 packets a second while the block runs."""
    flow = Pings(world.path(place), address)
    flow.begin()
    try:
        yield flow
    finally:
        flow.end()


def addresses(world: World, place: str) -> list[str]:
    """Return a container's overlay IPv4 addresses, as seen from inside it."""
    shown = world.try_to(place, "ip", "-4", "-o", "addr", "show", "ethwe").stdout
    return [line.split()[3] for line in shown.splitlines()]


def test_running_container_joins_and_leaves_many_subnets_without_packet_loss(world: World) -> None:
    before, place = addresses(world, "A.plain1"), world.path("A.plain1")
    many = [f"10.3.{number}.1/24" for number in range(20)]
    with pings_each_ms(world, "A.plain1", "10.32.0.2") as flow:
        world.weave("A", "attach", "10.2.1.7/24", "10.2.2.7/24", *many, place)
        assert pings(world, "A.plain1", "10.2.1.2")
        assert pings(world, "B.green2", "10.2.2.7")
        assert is_cut_off(world, "A.red1", "10.3.5.1")
        world.weave("A", "detach", "10.2.1.7/24", *many, place)
        assert is_cut_off(world, "B.red2", "10.2.1.7")
        assert pings(world, "B.green2", "10.2.2.7")
        world.weave("A", "detach", "10.2.2.7/24", place)
    assert flow.lost == 0, "what it had open in its first subnet went on"
    assert addresses(world, "A.plain1") == before


def test_attach_to_several_subnets_is_all_or_nothing(world: World) -> None:
    before, shown = addresses(world, "A.red1"), world.weave("A", "ps")
    for impossible in ("10.32.0.2/12", "net:10.32.0.0/31", "10.2.3.0/99"):
        done = world.try_to("A", "weave", "attach", "10.2.2.8/24", "net:10.32.9.0/24", impossible, world.path("A.red1"))
        assert done.returncode == 1, impossible
        assert (addresses(world, "A.red1"), world.weave("A", "ps")) == (before, shown)
        assert is_cut_off(world, "A.green1", "10.2.2.8")


def test_subnet_changes_are_enforced_while_the_remote_agent_is_down(world: World) -> None:
    pid = agent_process.running_pid(lab_kernel.directory(NAME, "B") / "run")
    assert pid is not None
    os.kill(pid, signal.SIGKILL)
    eventually_equal(lambda: agent_process.is_alive(pid), False)
    place = world.path("A.plain1")
    world.weave("A", "attach", "10.2.1.7/24", "10.4.4.7/24", place)
    assert pings(world, "A.plain1", "10.2.1.2")
    own = mac(world, "A.plain1")
    frames = {
        "of a subnet that B has not heard of": ethernet(own, MULTICAST_MAC, IPV4, packet("10.4.4.7", MULTICAST)),
        "to all": ethernet(own, EVERYBODY, IPV4, packet("10.4.4.7", "255.255.255.255")),
        "to one": ethernet(own, mac(world, "B.green2"), IPV4, packet("10.4.4.7", "10.2.2.2")),
    }
    assert not any(who_hears(world, "A.plain1", frames).values())
    world.weave("A", "detach", "10.2.1.7/24", "10.4.4.7/24", place)
    assert is_cut_off(world, "B.red2", "10.2.1.7")
    world.lab.launch("B")
    assert pings(world, "A.plain1", "10.32.0.2")
