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
from tests.unit.datapath.sleeve.loopback_end import End, connected_ends
from tests.unit.datapath.sleeve.sleeve_pair import small_frame, super_frame


class FakeWorker:
    """A fake worker that records the callbacks from the sender and the receiver."""

    def __init__(self) -> None:
        self.untagged: list[bytes] = []
        self.connected: list[Address] = []

    def write_frame(self, data: bytes) -> None:
        raise AssertionError("unexpected ICMP error for an oversized frame")

    def take_untagged(self, view: memoryview) -> None:
        self.untagged.append(bytes(view))

    def handle_message(self, receiving: ReceiveState, body: bytes) -> None:
        raise AssertionError("unexpected control message")

    def connect(self, neighbour: Neighbour, remote: Address) -> None:
        self.connected.append(remote)

    def now_ms(self) -> int:
        return 0


@pytest.fixture
def ends() -> Iterator[tuple[End, End]]:
    local, remote = connected_ends(aead.AEGIS)
    yield local, remote
    local.close()
    remote.close()


def test_single_and_batched_frames_arrive_exactly_once_and_in_order(ends: tuple[End, End]) -> None:
    local, remote = ends
    worker, drops = FakeWorker(), list[str]()
    sender = FrameSender(local.tap.fileno(), local.encoder, local.tunnels, local.streams, worker, drops.append)
    receiver = FrameReceiver(remote.tap.fileno(), remote.tunnels, worker, drops.append)
    receiver.decoder.tunnels = remote.decoder.tunnels
    rng = random.Random(1)
    sent, delivered, reads = [], [], 0
    for burst in (1, 1, 1, 5, 1, *(1,) * 20, 9, 9, 9, 1, 1):
        frames = [small_frame(rng, rng.randint(1, 600)) for _ in range(burst)]
        for data in frames:
            local.kernel.send(data)
        sent += frames
        while local.is_readable(local.tap):
            sender.read()
        while remote.is_readable(remote.udp):
            receiver.read(remote.udp, remote.neighbour)
            reads += 1
        delivered += remote.written()
    assert delivered == sent
    assert reads < len(sent), "some frames were batched"
    assert (drops, worker.connected) == ([], [])


def test_untagged_frames_and_super_frames_can_be_interleaved_with_small_frames(ends: tuple[End, End]) -> None:
    local, remote = ends
    worker = FakeWorker()
    sender = FrameSender(local.tap.fileno(), local.encoder, local.tunnels, local.streams, worker, lambda what: None)
    small, large = small_frame(random.Random(2), 60), super_frame(bytes(4000), 1300)
    for _ in range(2):
        for data in (small, b"no tags" * 9, large, small):
            local.kernel.send(data)
        while local.is_readable(local.tap):
            sender.read()
    while remote.is_readable(remote.udp):
        remote.open(remote.udp.recv(70_000))
    assert worker.untagged == [b"no tags" * 9] * 2
    assert [len(data) for data in remote.frames if len(data) == len(small)] == [len(small)] * 4
    assert local.neighbour.sending.counter == 4 + 2 * 3


def test_super_frames_received_as_single_datagrams_are_delivered_without_drops(ends: tuple[End, End]) -> None:
    local, remote = ends
    worker, drops = FakeWorker(), list[str]()
    receiver = FrameReceiver(remote.tap.fileno(), remote.tunnels, worker, drops.append)
    receiver.decoder.tunnels = remote.decoder.tunnels
    remote.udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
    rng = random.Random(4)
    # The total exceeds the receive buffer (`inbox`), so the receiver has to flush it in between.
    frames = [super_frame(rng.randbytes(size), 1300) for size in (9_000, 59_000, 1_400, 59_000, 30_000)]
    delivered = []
    for data in frames:
        local.encoder.frame.view[: len(data)] = data
        layout = local.encoder.seal_super_frame(local.neighbour.sending, len(data))
        assert layout is not None
        total, spacing = layout
        for at in range(0, total, spacing):
            local.udp.send(local.encoder.parts(at, min(total, at + spacing))[0])
    while remote.is_readable(remote.udp):
        receiver.read(remote.udp, remote.neighbour)
        delivered += remote.written()
    assert sum(len(data) for data in delivered) >= sum(len(data) for data in frames)
    assert drops == []


def test_datagram_from_a_new_source_address_updates_the_neighbour_endpoint(ends: tuple[End, End]) -> None:
    local, remote = ends
    worker = FakeWorker()
    receiver = FrameReceiver(remote.tap.fileno(), remote.tunnels, worker, lambda what: None)
    receiver.decoder.tunnels = remote.decoder.tunnels
    with (
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as moved,
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other,
    ):
        for sock in (moved, other):
            sock.bind(("127.0.0.1", 0))
            sock.setblocking(False)
        data = small_frame(random.Random(3), 60)
        moved.sendto(local.seal(data), other.getsockname())
        receiver.read(other, None)
        assert worker.connected == [moved.getsockname()]
        assert remote.written() == [data]
