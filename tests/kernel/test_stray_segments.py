"""Tests TCP segments that conntrack considers invalid, on a host that has an overlay address (`weave expose`)."""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator

import pytest

from datapath.devices.gratuitous_arp import checksum
from tests.kernel.datapath_world import Namespace, sh
from tests.kernel.services_world import GATE, World, said
from tests.support.timeouts import TIMEOUT_S

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="namespaces need root")
ONE, PORT = "10.32.0.1", 8000
SYN, RST, ACK = 2, 4, 16


@pytest.fixture(scope="module")
def world() -> Iterator[World]:
    made = World()
    try:
        sh("ip", "-n", made.containers[ONE].name, "route", "add", "default", "via", GATE)
        sh("ip", "-n", made.out.name, "route", "add", made.server, "via", made.door)
        sh("ip", "-n", made.far.name, "route", "add", "default", "via", made.back_door)
        made.serve(made.far, made.server, PORT)
        yield made
    finally:
        made.remove()


def raw(place: Namespace) -> socket.socket:
    made = place.run(lambda: socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP))
    made.settimeout(TIMEOUT_S)
    return made


def send(place: Namespace, target: str, ports: tuple[int, int], flags: int, numbers: tuple[int, int] = (7, 7)) -> None:
    with raw(place) as sender:
        sender.connect((target, 0))
        pseudo = socket.inet_aton(sender.getsockname()[0]) + socket.inet_aton(target) + struct.pack("!HH", 6, 20)
        head = struct.pack("!HHIIBBH", *ports, *numbers, 0x50, flags, 1000)
        sender.send(head + struct.pack("!HH", checksum(pseudo + head), 0))


def next_sender(ear: socket.socket, port: int) -> str:
    """Return the source address of the next segment that is sent to a port."""
    while True:
        packet, (sender, _) = ear.recvfrom(100)
        if packet[22:24] == port.to_bytes(2, "big"):
            return sender


def test_invalid_segment_does_not_leak_a_containers_source_address(world: World) -> None:
    with raw(world.far) as ear:
        for flags in (RST, SYN):
            send(world.containers[ONE], world.server, (4000, 81), flags)
        assert next_sender(ear, 81) == world.back_door


def test_invalid_segments_for_the_host_or_in_transit_are_not_dropped(world: World) -> None:
    for place, address in ((world.a, world.door), (world.far, world.server)):
        with raw(place) as ear:
            send(world.out, address, (4000, 82), SYN | ACK)
            assert next_sender(ear, 82) == world.client


def test_out_of_window_segment_does_not_reset_a_connection(world: World) -> None:
    with raw(world.far) as ear, world.open(world.containers[ONE], world.server, PORT) as talk:
        ear.recv(100)
        port, _, sent, received = struct.unpack_from("!HHII", ear.recv(100), 20)
        send(world.far, world.back_door, (PORT, port), ACK, ((received + (1 << 30)) % (1 << 32), sent))
        talk.settimeout(TIMEOUT_S)
        assert said(talk) == (world.server, world.back_door)
