"""Tests TCP segments that conntrack considers invalid, on a host that has an overlay address (`weave expose`)."""

import socket
import struct
from collections.abc import Iterator

import pytest

from datapath.devices.gratuitous_arp import checksum
from tests.kernel.datapath_world import Namespace, sh
from tests.kernel.services_world import GATEWAY, World, exchange
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S

pytestmark = NEEDS_PRIVILEGES
ONE, PORT = "10.32.0.1", 8000
SYN, RST, ACK = 2, 4, 16


@pytest.fixture(scope="module")
def world() -> Iterator[World]:
    world = World()
    try:
        sh("ip", "-n", world.containers[ONE].name, "route", "add", "default", "via", GATEWAY)
        sh("ip", "-n", world.out.name, "route", "add", world.server, "via", world.ingress_ip)
        sh("ip", "-n", world.far.name, "route", "add", "default", "via", world.egress_ip)
        world.serve(world.far, world.server, PORT)
        yield world
    finally:
        world.remove()


def raw(namespace: Namespace) -> socket.socket:
    sock = namespace.run(lambda: socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP))
    sock.settimeout(TIMEOUT_S)
    return sock


def send(
    namespace: Namespace, target: str, ports: tuple[int, int], flags: int, numbers: tuple[int, int] = (7, 7)
) -> None:
    with raw(namespace) as sender:
        sender.connect((target, 0))
        pseudo = socket.inet_aton(sender.getsockname()[0]) + socket.inet_aton(target) + struct.pack("!HH", 6, 20)
        header = struct.pack("!HHIIBBH", *ports, *numbers, 0x50, flags, 1000)
        sender.send(header + struct.pack("!HH", checksum(pseudo + header), 0))


def next_sender(sniffer: socket.socket, port: int) -> str:
    """Return the source address of the next segment that is sent to a port."""
    while True:
        packet, (sender, _) = sniffer.recvfrom(100)
        if packet[22:24] == port.to_bytes(2, "big"):
            return sender


def test_invalid_segment_does_not_leak_a_containers_source_address(world: World) -> None:
    with raw(world.far) as sniffer:
        for flags in (RST, SYN):
            send(world.containers[ONE], world.server, (4000, 81), flags)
        assert next_sender(sniffer, 81) == world.egress_ip


def test_invalid_segments_for_the_host_or_in_transit_are_not_dropped(world: World) -> None:
    for namespace, address in ((world.a, world.ingress_ip), (world.far, world.server)):
        with raw(namespace) as sniffer:
            send(world.out, address, (4000, 82), SYN | ACK)
            assert next_sender(sniffer, 82) == world.client


def test_out_of_window_segment_does_not_reset_a_connection(world: World) -> None:
    with raw(world.far) as sniffer, world.open(world.containers[ONE], world.server, PORT) as sock:
        sniffer.recv(100)
        port, _, sent, received = struct.unpack_from("!HHII", sniffer.recv(100), 20)
        send(world.far, world.egress_ip, (PORT, port), ACK, ((received + (1 << 30)) % (1 << 32), sent))
        sock.settimeout(TIMEOUT_S)
        assert exchange(sock) == (world.server, world.egress_ip)
