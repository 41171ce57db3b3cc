"""Tests that the sleeve (the userspace transport) forwards single and batched frames, with and without its C code."""

import random
import socket

import pytest

from datapath.sleeve import frame
from datapath.sleeve.encoder import CAPACITY_MAX
from datapath.sleeve.frame_receiver import FrameReceiver
from datapath.sleeve.frame_sender import FRAMES_MAX, SINGLE_FRAMES, FrameSender
from datapath.sleeve.neighbour import SLEEVE, Neighbour
from datapath.sleeve.stream import Stream
from tests.unit.datapath.sleeve.fake_worker import FakeWorker
from tests.unit.datapath.sleeve.loopback_end import NUMBER, End
from tests.unit.datapath.sleeve.neighbour_pair import World
from tests.unit.datapath.sleeve.sleeve_pair import ethernet_header, ip_header, small_frame, super_frame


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
    assert (drops, worker.connected, worker.icmp_errors) == ([], [], [])


def test_queued_frames_share_a_record_of_a_stream_and_a_single_one_does_not_wait(
    ends: tuple[End, End], monkeypatch: pytest.MonkeyPatch
) -> None:
    local, remote = ends
    sender = FrameSender(local.tap.fileno(), local.encoder, local.tunnels, local.streams, FakeWorker(), pytest.fail)
    near, far = socket.socketpair()
    far.setblocking(False)
    local.neighbour.stream, incoming = Stream(near, b"", 0), Stream(far, b"", 0)
    incoming.is_proved = True
    local.neighbour.sending.capacity = CAPACITY_MAX
    monkeypatch.setattr(Neighbour, "by_stream", True)
    rng = random.Random(3)

    def records_for_burst(count: int) -> int:
        frames = [small_frame(rng, rng.randint(1, 900)) for _ in range(count)]
        for data in frames:
            local.kernel.send(data)
        while local.is_readable(local.tap):
            # The C code reads one frame, and leaves it to Python.
            sender.send(local.tap.recv_into(local.encoder.frame.view))
        remote.frames.clear()
        records = list(incoming.receive(remote.decoder.inbox))
        for record in records:
            remote.decoder.open(*record)
        assert remote.frames == frames
        return len(records)

    with near, far:
        assert records_for_burst(FRAMES_MAX + 2) == 2
        assert records_for_burst(1) == 1
        assert records_for_burst(SINGLE_FRAMES + 20) == SINGLE_FRAMES + 1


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


@pytest.mark.parametrize("round_trip_ms", [50, 2_000])
@pytest.mark.parametrize(("version", "ether_type"), [(4, frame.IPV4), (6, frame.IPV6)])
def test_a_new_tunnel_reports_only_its_final_mtu_and_fragments_until_then(
    ends: tuple[End, End], version: int, ether_type: int, round_trip_ms: int
) -> None:
    """Each restart and each key renewal creates a tunnel. This one's path has an MTU of 1452, and sends no ICMP."""
    local, worker, events = ends[0], FakeWorker(), list[str]()
    world = World(round_trip_ms=round_trip_ms)
    neighbour = local.tunnels.by_number[NUMBER] = world.ends[0].me
    world.ends[0].datagram_size_max = 1452 - 28
    neighbour._pmtu.limit(1500 - 28, 0)
    sender = FrameSender(local.tap.fileno(), local.encoder, local.tunnels, local.streams, worker, events.append)
    packet = frame.NO_OFFLOAD + ethernet_header(ether_type) + ip_header(version, 1_350, 17) + bytes(1_350)
    for _ in range(300):
        world.run(100, lambda _, transport, __: transport == SLEEVE)
        worker.time_ms = world.now_ms
        local.encoder.frame.view[: len(packet)] = packet
        sender.send(len(packet))
    mtu_at = frame.L3_AT + (26 if version == 4 else 46)
    assert {int.from_bytes(error[mtu_at : mtu_at + 2], "big") for error in worker.icmp_errors} == {neighbour.mtu}
    assert neighbour.sending.capacity == 1424
    assert events.count("frames sent in pieces") + len(worker.icmp_errors) == 300
