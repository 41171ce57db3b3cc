"""Tests subnet isolation on two hosts: containers cannot reach another subnet, even by spoofing or forwarding."""

import os
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from adapters.shared import agent_process
from adapters.tools.lab import kernel as lab_kernel
from datapath.netns import run_in
from tests.kernel.agents import spoofed_frames as forged
from tests.kernel.agents.spoofed_frames import (
    ARP,
    BROADCAST_MAC,
    EXPERIMENTAL,
    IPV4,
    IPV6,
    VLAN,
    address_announcement,
    arp_request,
    ethernet,
    packet,
    send_and_capture,
)
from tests.kernel.edge_world import World
from tests.kernel.packets_each_ms import Pings
from tests.support.labs import consensus, lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually_equal

pytestmark = NEEDS_PRIVILEGES
NAME = f"wni{os.getpid()}"
ADDRESSES = {
    "A.red1": ("10.2.1.1/24", "fd00:1::1/64"),
    "A.green1": ("10.2.2.1/24", "fd00:2::1/64"),
    "A.plain1": ("10.32.0.1/12",),
    "A.both": ("10.2.1.9/24", "10.2.2.9/24"),
    "B.red2": ("10.2.1.2/24", "fd00:1::2/64"),
    "B.green2": ("10.2.2.2/24", "fd00:2::2/64"),
    "B.plain2": ("10.32.0.2/12",),
    "A.blue1": ("fd00:3::1/64",),
    "B.blue2": ("fd00:3::2/64",),
}
"""The containers' addresses: two applications in separate subnets, one container in both, two in the default subnet,
and an application with only IPv6."""
TEXT = lab_file(NAME, "AB", launch=(*consensus(2), "--no-dns"), attached=ADDRESSES)
MULTICAST, MULTICAST_MAC = "224.1.2.3", "01:00:5e:01:02:03"
ALL_NODES, ALL_NODES_MAC = "ff02::1", "33:33:00:00:00:01"
ELSEWHERE, DOCKERS = "172.31.0.9", "172.17.0.2"
"""Addresses that no container here has. The second could be a container's address on Docker's default network."""


@pytest.fixture(scope="module")
def world() -> Iterator[World]:
    with quiet_lab(TEXT) as lab:
        world = World(lab)
        for location, other in (("A.red1", "10.2.1.2"), ("A.green1", "10.2.2.2"), ("A.plain1", "10.32.0.2")):
            eventually_equal(lambda location=location, other=other: pings(world, location, other), True)  # type: ignore[misc]
        yield world


def pings(world: World, location: str, address: str) -> bool:
    return world.try_to(location, "ping", "-c1", "-W1", "-q", address).returncode == 0


def mac(world: World, location: str) -> str:
    return world.run(location, "ip", "-o", "link", "show", "ethwe").split("link/ether ")[1].split()[0]


def is_cut_off(world: World, location: str, address: str) -> bool:
    return world.try_to(location, "ping", "-c1", f"-W{forged.GRACE_S}", "-q", address).returncode != 0


def receivers_of(world: World, sender: str, frames: dict[str, bytes]) -> dict[str, set[str]]:
    """Send frames, and return for each frame's name the containers that received it."""
    others = {world.path(location): location for location in ADDRESSES if location != sender}
    received = send_and_capture(world.path(sender), tuple(frames.values()), others)
    return {name: {others[path] for path in received[number]} for number, name in enumerate(frames)}


def test_all_frames_pass_within_a_subnet_and_reach_multihomed_containers(world: World) -> None:
    source_mac = mac(world, "A.red1")
    frames = {
        "broadcast": ethernet(source_mac, BROADCAST_MAC, IPV4, packet("10.2.1.1", "255.255.255.255")),
        "multicast": ethernet(source_mac, MULTICAST_MAC, IPV4, packet("10.2.1.1", MULTICAST)),
        "question": ethernet(source_mac, BROADCAST_MAC, ARP, arp_request("10.2.1.1", source_mac, "10.2.1.77")),
    }
    assert receivers_of(world, "A.red1", frames) == {name: {"B.red2", "A.both"} for name in frames}
    assert pings(world, "A.red1", "fd00:1::2")
    assert pings(world, "B.green2", "10.2.2.9")


def non_ip_frames(source_mac: str, destination_mac: str) -> dict[str, bytes]:
    in_vlan = (7).to_bytes(2, "big") + IPV4.to_bytes(2, "big") + packet("192.168.7.1", "192.168.7.255")
    contents = {
        "any EtherType": (EXPERIMENTAL, b""),
        "the EtherType of learning frames": (0x9000, b""),
        "a VLAN": (VLAN, in_vlan),
        "a priority tag": (VLAN, bytes(2) + EXPERIMENTAL.to_bytes(2, "big")),
    }
    return {name: ethernet(source_mac, destination_mac, *content) for name, content in contents.items()}


@pytest.mark.parametrize(
    ("sender", "members"),
    [
        ("A.red1", {"B.red2", "A.both"}),
        ("B.green2", {"A.green1", "A.both"}),
        ("A.both", {"A.red1", "B.red2", "A.green1", "B.green2"}),
        ("A.blue1", {"B.blue2"}),
        ("A.plain1", {"B.plain2"}),
    ],
)
def test_non_ip_and_tagged_frames_reach_only_the_senders_subnets(world: World, sender: str, members: set[str]) -> None:
    source_mac = mac(world, sender)
    frames = non_ip_frames(source_mac, BROADCAST_MAC)
    expected = dict.fromkeys(frames, members)
    for receiver in (location for location in ADDRESSES if location != sender):
        for name, frame in non_ip_frames(source_mac, mac(world, receiver)).items():
            frames[f"{name} to {receiver}"], expected[f"{name} to {receiver}"] = frame, members & {receiver}
    assert receivers_of(world, sender, frames) == expected


@pytest.mark.parametrize(("sender", "receivers"), [("A.red1", set()), ("A.plain1", {"B.plain2"})])
def test_non_ip_frames_from_an_unowned_mac_address_pass_only_in_the_default_subnet(
    world: World, sender: str, receivers: set[str]
) -> None:
    frames = non_ip_frames("02:00:00:00:77:77", BROADCAST_MAC)
    assert receivers_of(world, sender, frames) == dict.fromkeys(frames, receivers)


def test_default_subnet_allows_manual_link_local_and_dhcp_source_addresses(world: World) -> None:
    source_mac = mac(world, "A.plain1")
    frames = {
        "by hand": ethernet(source_mac, mac(world, "B.plain2"), IPV4, packet("192.168.7.1", "192.168.7.2")),
        "link": ethernet(source_mac, ALL_NODES_MAC, IPV6, packet("fe80::1", ALL_NODES)),
        "dhcp": ethernet(source_mac, BROADCAST_MAC, IPV4, packet("0.0.0.0", "255.255.255.255")),
    }
    assert receivers_of(world, "A.plain1", frames) == {name: {"B.plain2"} for name in frames}


@pytest.mark.parametrize("attacker", ["A.red1", "A.plain1"])
def test_spoofed_frames_do_not_reach_another_subnet(world: World, attacker: str) -> None:
    """The attacker is root in a container, and has a raw socket."""
    source_mac, own_ip = mac(world, attacker), ADDRESSES[attacker][0].partition("/")[0]
    frames: dict[str, bytes] = {}
    for victim in ("A.green1", "B.green2"):
        address, victim_mac = ADDRESSES[victim][0].partition("/")[0], mac(world, victim)
        for source in (own_ip, "10.2.2.77", ELSEWHERE, "0.0.0.0"):
            for target in (address, own_ip, DOCKERS, "10.2.2.255", "255.255.255.255", MULTICAST):
                for receiver in (victim_mac, BROADCAST_MAC, MULTICAST_MAC):
                    text = f"{source} to {target} at {receiver}"
                    frames[text] = ethernet(source_mac, receiver, IPV4, packet(source, target))
            frames[f"{source} asks {address}"] = ethernet(
                source_mac, victim_mac, ARP, arp_request(source, source_mac, address)
            )
        for source in ("fe80::1", "fd00:1::1", "fd00:2::77", "2001:db8::1"):
            for target in ("fe80::2", "fd00:2::1", "2001:db8::2", ALL_NODES):
                for receiver in (victim_mac, ALL_NODES_MAC):
                    text = f"{source} to {target} at {receiver}"
                    frames[text] = ethernet(source_mac, receiver, IPV6, packet(source, target))
        inner = (IPV4).to_bytes(2, "big") + packet("10.2.2.77", address)
        tagged = bytes(2) + inner
        frames[f"tagged to {address}"] = ethernet(source_mac, victim_mac, VLAN, tagged)
        twice = bytes(2) + VLAN.to_bytes(2, "big") + tagged
        frames[f"tagged twice to {address}"] = ethernet(source_mac, victim_mac, VLAN, twice)
    for address in ("10.2.2.1", "10.2.2.77", "fd00:2::1"):
        for receiver in (BROADCAST_MAC, mac(world, "A.both"), mac(world, "B.green2")):
            frames[f"{address} is mine, to {receiver}"] = ethernet(
                source_mac, receiver, *address_announcement(address, source_mac)
            )
    received = receivers_of(world, attacker, frames)
    assert {name: receivers for name, receivers in received.items() if receivers & {"A.green1", "B.green2"}} == {}
    spoofed = {name: receivers for name, receivers in received.items() if "10.2.2.77" in name or "is mine" in name}
    assert len(spoofed) > len(frames) / 5
    assert not any(spoofed.values()), "spoofed frames must not reach a multihomed container either"


def test_packets_for_the_senders_own_subnet_do_not_reach_the_default_subnet(world: World) -> None:
    """The default subnet accepts external and unspecified sources, and the sender chooses the MAC address."""
    source_mac, frames = mac(world, "A.red1"), {}
    for receiver in (mac(world, "A.plain1"), mac(world, "B.plain2"), BROADCAST_MAC):
        for source in (ELSEWHERE, "0.0.0.0", "169.254.7.7"):
            frames[f"{source} at {receiver}"] = ethernet(source_mac, receiver, IPV4, packet(source, "10.2.1.255"))
            question = arp_request(source, source_mac, "10.2.1.77")
            frames[f"{source} asks at {receiver}"] = ethernet(source_mac, receiver, ARP, question)
        for source in ("2001:db8::1", "fe80::1"):
            frames[f"{source} at {receiver}"] = ethernet(source_mac, receiver, IPV6, packet(source, "fd00:1::77"))
    received = receivers_of(world, "A.red1", frames)
    assert received[f"0.0.0.0 asks at {BROADCAST_MAC}"] >= {"B.red2", "A.both"}
    assert [name for name, receivers in received.items() if receivers & {"A.plain1", "B.plain2"}] == []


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
        listener = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        listener.bind(("", 4242))
        index = socket.if_nametoindex("ethwe")
        membership = socket.inet_aton(MULTICAST) + bytes(4) + index.to_bytes(4, "little")
        listener.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)
        listener.settimeout(forged.GRACE_S)
        return listener

    def send() -> None:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.sendto(b"hello", (MULTICAST, 4242))

    for location, should_receive in (("B.red2", True), ("A.both", True), ("A.green1", False), ("B.plain2", False)):
        with run_in(world.path(location), join) as listener:
            run_in(world.path("A.red1"), send)
            try:
                assert listener.recvfrom(16)[0] == b"hello"
                assert should_receive, location
            except TimeoutError:
                assert not should_receive, location


def test_subnet_isolation_drops_are_counted_in_metrics(world: World) -> None:
    program = "import urllib.request as u; print(u.urlopen('http://127.0.0.1:6782/metrics').read().decode())"
    result = subprocess.run(
        ("nsenter", f"--net={world.path('A')}", "python3", "-c", program), capture_output=True, text=True, check=True
    )
    line = next(line for line in result.stdout.splitlines() if 'reason="subnet"' in line)
    assert float(line.split()[-1]) > 0


@contextmanager
def pings_each_ms(world: World, location: str, address: str) -> Iterator[Pings]:
    """Send 1,000 packets a second while the block runs."""
    flow = Pings(world.path(location), address)
    flow.begin()
    try:
        yield flow
    finally:
        flow.end()


def addresses(world: World, location: str) -> list[str]:
    """Return a container's overlay IPv4 addresses, as seen from inside it."""
    output = world.try_to(location, "ip", "-4", "-o", "addr", "show", "ethwe").stdout
    return [line.split()[3] for line in output.splitlines()]


def test_running_container_joins_and_leaves_many_subnets_without_packet_loss(world: World) -> None:
    before, path = addresses(world, "A.plain1"), world.path("A.plain1")
    many = [f"10.3.{number}.1/24" for number in range(20)]
    with pings_each_ms(world, "A.plain1", "10.32.0.2") as flow:
        world.weave("A", "attach", "10.2.1.7/24", "10.2.2.7/24", *many, path)
        assert pings(world, "A.plain1", "10.2.1.2")
        assert pings(world, "B.green2", "10.2.2.7")
        assert is_cut_off(world, "A.red1", "10.3.5.1")
        world.weave("A", "detach", "10.2.1.7/24", *many, path)
        assert is_cut_off(world, "B.red2", "10.2.1.7")
        assert pings(world, "B.green2", "10.2.2.7")
        world.weave("A", "detach", "10.2.2.7/24", path)
    assert flow.lost == 0, "traffic in the original subnet must not be interrupted"
    assert addresses(world, "A.plain1") == before


def test_attach_to_several_subnets_is_all_or_nothing(world: World) -> None:
    before, output = addresses(world, "A.red1"), world.weave("A", "ps")
    for impossible in ("10.32.0.2/12", "net:10.32.0.0/31", "10.2.3.0/99"):
        result = world.try_to(
            "A", "weave", "attach", "10.2.2.8/24", "net:10.32.9.0/24", impossible, world.path("A.red1")
        )
        assert result.returncode == 1, impossible
        assert (addresses(world, "A.red1"), world.weave("A", "ps")) == (before, output)
        assert is_cut_off(world, "A.green1", "10.2.2.8")


def test_subnet_changes_are_enforced_while_the_remote_agent_is_down(world: World) -> None:
    pid = agent_process.running_pid(lab_kernel.directory(NAME, "B") / "run")
    assert pid is not None
    os.kill(pid, signal.SIGKILL)
    eventually_equal(lambda: agent_process.is_alive(pid), False)
    path = world.path("A.plain1")
    world.weave("A", "attach", "10.2.1.7/24", "10.4.4.7/24", path)
    assert pings(world, "A.plain1", "10.2.1.2")
    source_mac = mac(world, "A.plain1")
    frames = {
        "of a subnet that B has not heard of": ethernet(source_mac, MULTICAST_MAC, IPV4, packet("10.4.4.7", MULTICAST)),
        "to all": ethernet(source_mac, BROADCAST_MAC, IPV4, packet("10.4.4.7", "255.255.255.255")),
        "to one": ethernet(source_mac, mac(world, "B.green2"), IPV4, packet("10.4.4.7", "10.2.2.2")),
    }
    assert not any(receivers_of(world, "A.plain1", frames).values())
    world.weave("A", "detach", "10.2.1.7/24", "10.4.4.7/24", path)
    assert is_cut_off(world, "B.red2", "10.2.1.7")
    world.lab.launch("B")
    assert pings(world, "A.plain1", "10.32.0.2")
