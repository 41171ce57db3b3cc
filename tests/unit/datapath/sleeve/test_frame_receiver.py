"""Tests that the sleeve delivers the frames that it receives, and follows a neighbour to another address."""

import random
import socket

from datapath.sleeve.frame_receiver import FrameReceiver
from tests.unit.datapath.sleeve.fake_worker import FakeWorker
from tests.unit.datapath.sleeve.loopback_end import End
from tests.unit.datapath.sleeve.sleeve_pair import small_frame, super_frame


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
