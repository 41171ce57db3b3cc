"""Tests that the sleeve (the userspace transport) forwards single and batched frames, with and without its C code."""

from __future__ import annotations

import random
import socket
from collections.abc import Iterator

import pytest

from datapath.sleeve import aead
from datapath.sleeve.decoder import ReceiveState
from datapath.sleeve.frame_receiver import FrameReceiver
from datapath.sleeve.frame_sender import FrameSender
from datapath.sleeve.neighbour import Neighbour
from datapath.sleeve.sockets import Address
from tests.unit.datapath.sleeve.loopback_end import End, joined
from tests.unit.datapath.sleeve.sleeve_pair import small_frame, super_frame


class Host:
    """A fake worker that records the callbacks from the sender and the receiver."""

    def __init__(self) -> None:
        self.untagged: list[bytes] = []
        self.connected: list[Address] = []

    def write_frame(self, data: bytes) -> None:
        raise AssertionError("no frame is too big here")

    def take_untagged(self, view: memoryview) -> None:
        self.untagged.append(bytes(view))

    def handle_message(self, receiving: ReceiveState, body: bytes) -> None:
        raise AssertionError("there are no messages here")

    def connect(self, neighbour: Neighbour, remote: Address) -> None:
        self.connected.append(remote)

    def now_ms(self) -> int:
        return 0


@pytest.fixture
def ends() -> Iterator[tuple[End, End]]:
    one, two = joined(aead.AEGIS)
    yield one, two
    one.close()
    two.close()


def test_single_and_batched_frames_arrive_exactly_once_and_in_order(ends: tuple[End, End]) -> None:
    one, two = ends
    host, drops = Host(), list[str]()
    sender = FrameSender(one.tap.fileno(), one.encoder, one.tunnels, one.streams, host, drops.append)
    receiver = FrameReceiver(two.tap.fileno(), two.tunnels, host, drops.append)
    receiver.decoder.tunnels = two.decoder.tunnels
    rng = random.Random(1)
    sent, got, received = [], [], 0
    for burst in (1, 1, 1, 5, 1, *(1,) * 20, 9, 9, 9, 1, 1):
        frames = [small_frame(rng, rng.randint(1, 600)) for _ in range(burst)]
        for data in frames:
            one.kernel.send(data)
        sent += frames
        while one.is_waiting(one.tap):
            sender.read()
        while two.is_waiting(two.udp):
            receiver.read(two.udp, two.neighbour)
            received += 1
        got += two.written()
    assert got == sent
    assert received < len(sent), "some came together"
    assert (drops, host.connected) == ([], [])


def test_untagged_frames_and_super_frames_can_be_interleaved_with_small_frames(ends: tuple[End, End]) -> None:
    one, two = ends
    host = Host()
    sender = FrameSender(one.tap.fileno(), one.encoder, one.tunnels, one.streams, host, lambda what: None)
    small, large = small_frame(random.Random(2), 60), super_frame(bytes(4000), 1300)
    for _ in range(2):
        for data in (small, b"no tags" * 9, large, small):
            one.kernel.send(data)
        while one.is_waiting(one.tap):
            sender.read()
    while two.is_waiting(two.udp):
        two.open(two.udp.recv(70_000))
    assert host.untagged == [b"no tags" * 9] * 2
    assert [len(data) for data in two.frames if len(data) == len(small)] == [len(small)] * 4
    assert one.neighbour.sending.counter == 4 + 2 * 3


def test_super_frames_received_as_single_datagrams_are_delivered_without_drops(ends: tuple[End, End]) -> None:
    one, two = ends
    host, drops = Host(), list[str]()
    receiver = FrameReceiver(two.tap.fileno(), two.tunnels, host, drops.append)
    receiver.decoder.tunnels = two.decoder.tunnels
    two.udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
    rng = random.Random(4)
    # The total exceeds the receive buffer (`inbox`), so the receiver has to flush it in between.
    frames = [super_frame(rng.randbytes(size), 1300) for size in (9_000, 59_000, 1_400, 59_000, 30_000)]
    got = []
    for data in frames:
        one.encoder.frame.view[: len(data)] = data
        cut = one.encoder.seal_super_frame(one.neighbour.sending, len(data))
        assert cut is not None
        total, spacing = cut
        for at in range(0, total, spacing):
            one.udp.send(one.encoder.parts(at, min(total, at + spacing))[0])
    while two.is_waiting(two.udp):
        receiver.read(two.udp, two.neighbour)
        got += two.written()
    assert sum(len(data) for data in got) >= sum(len(data) for data in frames)
    assert drops == []


def test_datagram_from_a_new_source_address_updates_the_neighbour_endpoint(ends: tuple[End, End]) -> None:
    one, two = ends
    host = Host()
    receiver = FrameReceiver(two.tap.fileno(), two.tunnels, host, lambda what: None)
    receiver.decoder.tunnels = two.decoder.tunnels
    with (
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as moved,
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other,
    ):
        for each in (moved, other):
            each.bind(("127.0.0.1", 0))
            each.setblocking(False)
        data = small_frame(random.Random(3), 60)
        moved.sendto(one.seal(data), other.getsockname())
        receiver.read(other, None)
        assert host.connected == [moved.getsockname()]
        assert two.written() == [data]
