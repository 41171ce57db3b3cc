"""Tests that the sleeve (the userspace transport) forwards single and batched frames, with and without its C code."""

from __future__ import annotations

import random

from datapath.sleeve.frame_receiver import FrameReceiver
from datapath.sleeve.frame_sender import FrameSender
from tests.unit.datapath.sleeve.fake_worker import FakeWorker
from tests.unit.datapath.sleeve.loopback_end import End
from tests.unit.datapath.sleeve.sleeve_pair import small_frame, super_frame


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
