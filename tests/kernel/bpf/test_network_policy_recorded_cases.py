"""Runs recorded NetworkPolicy scenarios with real TCP, UDP and SCTP packets between nine pods on two hosts.

`tests/unit/core/policy/test_compiler_recorded_cases.py` checks all scenarios against the policy tables, without
packets.
"""

import socket
import struct
import time
from collections.abc import Iterator
from typing import Any

import pytest

from core.kernel.objects import (
    BroadcastTree,
    ContainerLinkUp,
    ContainerVeth,
    Done,
    KernelObject,
    NextHop,
    Unchanged,
    Verb,
)
from core.kernel.policy_objects import PolicyPort
from core.policy.compiler import Tables
from core.policy.model import PROTOCOLS
from datapath.netns import run_in
from tests.kernel.datapath_world import MEMBERSHIP, MTU, PORT, Host, Namespace, devices, link_hosts
from tests.support.marks import NEEDS_PRIVILEGES
from tests.unit.core.policy.recorded_cases import RECORDED, follow

pytestmark = NEEDS_PRIVILEGES
CASES = (*RECORDED["cases"][::15], *RECORDED["cases"][171:178:3])
"""A sample of the scenarios, including some that change policies and labels."""
LOCAL_EXPERIMENT = 0x88B5 + 1
"""An IEEE 802 experimental EtherType that nothing else uses."""
HEADER_SIZE = 14
TIMEOUT_S, QUIET_S = 10.0, 0.05
"""The time limit for allowed frames, and how long to listen for denied ones after the last frame."""
SO_RCVBUFFORCE = 33


class Pod:
    """A container that sends and captures raw frames. It has no IP address, so its kernel never responds."""

    def __init__(self, host: Host, number: int) -> None:
        self.host, self.number, self.namespace = host, number, Namespace()
        host.containers.append(self.namespace)
        self.mac, self.outer = f"02:00:00:00:02:{number:02x}", f"vethwepl{number:07x}"
        name, path = self.namespace.name, self.namespace.path
        host.create(
            ContainerVeth(name, "ethwe", self.outer, path, self.mac, MTU, membership=MEMBERSHIP),
            ContainerLinkUp(name, "ethwe", path),
        )
        self.sock = run_in(path, _open_socket)
        self.packed_mac = bytes.fromhex(self.mac.replace(":", ""))

    def announce(self) -> None:
        """Send a broadcast, so that all hosts learn this MAC address."""
        self.sock.send(b"\xff" * 6 + self.packed_mac + struct.pack("!H", LOCAL_EXPERIMENT) + bytes(46))

    def received(self) -> Iterator[int]:
        """Yield the numbers of packets that have arrived for this pod."""
        while True:
            try:
                frame = self.sock.recv(200)
            except BlockingIOError:
                return
            if frame[:6] == self.packed_mac:
                yield struct.unpack_from("!H", frame, HEADER_SIZE + 4)[0]


def _open_socket() -> socket.socket:
    raw = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x0800))
    raw.bind(("ethwe", 0))
    raw.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 8 << 20)
    raw.setblocking(False)
    return raw


def first_packet(source: str, target: str, protocol: int, port: int, number: int) -> bytes:
    """Return the first packet of a connection: a TCP SYN, a UDP datagram or an SCTP INIT."""
    ports = struct.pack("!HH", 20_000 + number, port)
    body = ports + {6: struct.pack("!IIBBHHH", 1, 0, 0x50, 2, 1000, 0, 0), 17: struct.pack("!HH", 8, 0)}.get(
        protocol, bytes(28)
    )
    header = struct.pack("!BBHHHBBH", 0x45, 0, 20 + len(body), number, 0, 64, protocol, 0)
    return header + socket.inet_aton(source) + socket.inet_aton(target) + body


@pytest.fixture(scope="module")
def hosts() -> Iterator[tuple[Host, Host]]:
    one, other = Host(1), Host(2)
    try:
        addresses = link_hosts(one, other, 1)
        for host, neighbour, address in ((one, other, addresses[1]), (other, one, addresses[0])):
            host.create(*devices(host.number), NextHop(neighbour.number, neighbour.number, address, PORT))
            host.create(
                BroadcastTree(host.number, None, ((neighbour.number, address),)),
                BroadcastTree(neighbour.number, address, ()),
            )
        yield one, other
    finally:
        for host in (one, other):
            host.remove()


def change(host: Host, item: KernelObject) -> None:
    assert host.execute(Verb.CHANGE, item) in (Done(), Unchanged()), item


def test_kernel_delivers_exactly_the_packets_that_recorded_policies_allow(hosts: tuple[Host, Host]) -> None:
    pods: dict[str, Pod] = {}
    tables = Tables()
    for case in CASES:
        for step in case["steps"]:
            addresses = {f"{spec['namespace']}/{spec['name']}": spec["ip"] for spec in step["pods"]}
            for address in addresses.values():
                if address not in pods:
                    pods[address] = Pod(hosts[len(pods) % 2], len(pods) + 1)
                    pods[address].announce()
            follow(tables, step)
            difference = tables.take_change()
            for host in hosts:
                change(host, difference)
            for name, address in addresses.items():
                pod, sets = pods[address], tables.sets_of(("host", name))
                port = PolicyPort(pod.namespace.name, "ethwe", pod.outer, sets.into, sets.out_of, (address,))
                change(pod.host, port)
            expected = {number: item for number, item in enumerate(step["expected"]) if item[0] != item[1]}
            allowed = {number for number, item in expected.items() if item[-1] == "allowed"}
            assert send(pods, addresses, expected, allowed) == allowed, case["description"]


def send(pods: dict[str, Pod], addresses: dict[str, str], expected: dict[int, Any], allowed: set[int]) -> set[int]:
    """Send the first packet of each expected connection, and return the numbers of those that arrived."""
    for number, (source, target, protocol, port, *_) in expected.items():
        sender, receiver = (pods[addresses[name]] for name in (source, target))
        packet = first_packet(addresses[source], addresses[target], PROTOCOLS[protocol], port, number)
        sender.sock.send(receiver.packed_mac + sender.packed_mac + b"\x08\x00" + packet)
    arrived: set[int] = set()
    deadline, quiet_since = time.monotonic() + TIMEOUT_S, time.monotonic()
    while time.monotonic() < deadline and not (allowed <= arrived and time.monotonic() > quiet_since + QUIET_S):
        fresh = {number for pod in pods.values() for number in pod.received()}
        if fresh:
            quiet_since = time.monotonic()
            arrived |= fresh
        time.sleep(0.005)
    return arrived
