"""Tests that the userspace transport's C fast path matches the Python code, and leaves unusual frames to Python."""

import platform
import random
import shutil
import socket
import subprocess
from array import array
from collections.abc import Iterator
from pathlib import Path

import pytest

from datapath.sleeve import aead, frame, ordinary_frames
from datapath.sleeve.datagram import PACK, SEG
from datapath.sleeve.decoder import Drop
from datapath.sleeve.frame_receiver import EMPTY, NOT_TAKEN, REFUSED
from datapath.sleeve.sockets import receive
from tests.unit.datapath.sleeve.loopback_end import NUMBER, End, connected_ends
from tests.unit.datapath.sleeve.sleeve_pair import as_received, small_frame, super_frame
from tests.unit.datapath.sleeve.tcp_packets import ACK, CWR, ECE, FIN, PSH, Packet, packets

SOURCE_DIR = ordinary_frames.NATIVE_DIRECTORY
UDP_GRO = 104
CIPHERS = (aead.AEGIS, aead.CHACHA, aead.PLAIN)
MACHINES = ("x86_64", "aarch64")


@pytest.fixture(params=CIPHERS, ids=["aegis", "chacha", "plain"])
def ends(request: pytest.FixtureRequest) -> Iterator[tuple[End, End]]:
    if platform.machine() not in MACHINES:
        pytest.skip(f"there is no compiled code for {platform.machine()}")
    assert ordinary_frames.load() is not None
    sender, receiver = connected_ends(request.param)
    yield sender, receiver
    sender.close()
    receiver.close()


def test_c_and_python_senders_share_one_counter_without_reuse(ends: tuple[End, End]) -> None:
    sender, receiver = ends
    rng = random.Random(1)
    datagrams, sent, counters = super_frame(bytes(9000), 1300, protocol=frame.UDP), [], []
    for _ in range(20):
        small_frames = [small_frame(rng, rng.randint(1, 400)) for _ in range(rng.randint(0, 6))]
        for data in (*small_frames, datagrams):
            sender.kernel.send(data)
        # The C code passes UDP super-frames to Python.
        assert sender.carry(NUMBER) == (sender.tap.fileno(), len(datagrams), 0, 0)
        assert sender.encoder.frame.view[: len(datagrams)] == datagrams
        python_frame = small_frame(rng, 50)
        sender.udp.send(sender.seal(python_frame))
        sent += [as_received(data) for data in (*small_frames, python_frame)]
        while receiver.is_readable(receiver.udp):
            datagram = receiver.udp.recv(70_000)
            counters.append(int.from_bytes(datagram[8:16], "little"))
            receiver.open(datagram)
    assert counters == list(range(len(counters)))
    assert [data[:24] + data[26:] for data in receiver.frames] == [data[:24] + data[26:] for data in sent]


def test_c_receiver_passes_replayed_forged_and_reordered_datagrams_to_python(ends: tuple[End, End]) -> None:
    sender, receiver = ends
    rng = random.Random(2)
    frames = [small_frame(rng, rng.randint(1, 400)) for _ in range(8)]
    datagrams = [sender.seal(data) for data in frames]
    forged = datagrams[4][:-1] + bytes((datagrams[4][-1] ^ 1,))
    receiver.open(datagrams[0])
    word = receiver.decoder.ordinary_key
    assert word is not None
    drops = receiver.decoder.drops
    # Loss and reordering put datagrams out of sequence.
    for usual, unusual, drop in (
        (datagrams[1:4], datagrams[2], Drop.REPLAYED),
        ((), forged, Drop.FORGED),
        (datagrams[4:5], datagrams[6], None),
        (datagrams[7:8], datagrams[5], None),
    ):
        for datagram in (*usual, unusual):
            sender.udp.send(datagram)
        assert receiver.carry(word=word) == (receiver.udp.fileno(), len(unusual), len(unusual), 0)
        before = dict(drops)
        receiver.open(unusual)
        assert {reason: drops[reason] - before[reason] for reason in drops if drops[reason] != before[reason]} == (
            {} if drop is None else {drop: 1}
        )
    assert receiver.written() == [frames[index] for index in (1, 2, 3, 4, 7)]
    assert receiver.frames == [frames[index] for index in (0, 6, 5)]
    assert receiver.neighbour.newest == receiver.neighbour.receiving.replay.top == 8
    assert receiver.neighbour.receiving.bytes == sum(map(len, datagrams))


def test_malformed_frames_and_failed_tap_writes_are_counted(ends: tuple[End, End]) -> None:
    sender, receiver = ends
    good = small_frame(random.Random(3), 60)
    receiver.open(sender.seal(good))
    sender.udp.send(sender.seal(b"without tags" * 9))
    sender.udp.send(sender.seal(good))
    last = sender.seal(good)
    sender.udp.send(last[:-1])
    receiver.kernel.close()
    assert receiver.carry(word=receiver.decoder.ordinary_key)[:2] == (receiver.udp.fileno(), len(last) - 1)
    assert receiver.decoder.drops[Drop.MALFORMED] == 1
    assert receiver.counts == {NOT_TAKEN: 1}


def test_empty_datagrams_and_connection_refused_errors_are_counted(ends: tuple[End, End]) -> None:
    sender, receiver = ends
    receiver.open(sender.seal(small_frame(random.Random(4), 60)))
    sender.udp.send(b"")
    sender.udp.send(b"no datagram")
    assert receiver.carry(word=receiver.decoder.ordinary_key)[1] == len(b"no datagram")
    assert receiver.counts == {EMPTY: 1}
    sender.udp.close()
    receiver.udp.send(b"nobody is there")
    receiver.kernel.send(b"no frame")
    assert receiver.carry(NUMBER, receiver.decoder.ordinary_key)[0] == receiver.tap.fileno()
    assert receiver.counts == {EMPTY: 1, REFUSED: 1}


def test_c_receiver_uses_the_new_key_after_a_key_rotation(ends: tuple[End, End]) -> None:
    sender, receiver = ends
    frames = [small_frame(random.Random(seed), 60) for seed in range(3)]
    receiver.open(sender.seal(frames[0]))
    old = receiver.decoder.ordinary_key
    if sender.neighbour.sending.keys.aead.cipher == aead.PLAIN:
        return
    sender.neighbour.sending.keys.rotate(0, 0)
    receiver.open(sender.seal(frames[1]))
    new = receiver.decoder.ordinary_key
    assert old != new
    sender.udp.send(sender.seal(frames[2]))
    sender.udp.send(b"no datagram")
    assert receiver.carry(word=new)[1] == len(b"no datagram")
    assert receiver.written() == [frames[2]]


def traffic(rng: random.Random, version: int) -> Iterator[list[bytes]]:
    """Yield bursts of frames from three TCP connections, with occasional gaps, short segments and unusual flags."""
    next_, segment, port = {port: rng.getrandbits(32) for port in (1, 2, 3)}, 1324 if version == 4 else 1304, 1
    unusual = ("other", "other", "short", "short", "empty", "lost", "window", PSH, FIN, ECE, CWR)
    for _ in range(60):
        burst = []
        for _ in range(rng.randint(1, 8)):
            anomaly = rng.choice(unusual) if rng.random() < 0.4 else ""
            port = rng.choice((1, 2, 3)) if anomaly == "other" else port
            size = {"short": 700, "empty": 0}.get(str(anomaly), segment)
            sequence = next_[port] + 500 * (anomaly == "lost") & 0xFFFF_FFFF
            flags, window = ACK | (anomaly if isinstance(anomaly, int) else 0), 512 - (anomaly == "window")
            burst.append(Packet(port, sequence, rng.randbytes(size), flags, window, version))
            next_[port] = sequence + size & 0xFFFF_FFFF
        yield [packet.frame(has_checksum=rng.random() < 0.5) for packet in burst]


def by_connection(frames: list[bytes]) -> list[Packet]:
    """Return the packets in the frames, grouped by connection and otherwise in order."""
    return sorted((packet for data in frames for packet in packets(data)), key=lambda packet: packet.port)


@pytest.mark.parametrize("version", [4, 6])
@pytest.mark.parametrize("is_by_python", [False, True])
def test_coalesced_tcp_packets_segment_back_into_the_originals(
    ends: tuple[End, End], version: int, *, is_by_python: bool
) -> None:
    sender, receiver = ends
    receiver.udp.setsockopt(socket.IPPROTO_UDP, UDP_GRO, 1)
    receiver.open(sender.seal(small_frame(random.Random(1), 60)))
    receiver.frames.clear()
    sent = written = 0
    for burst in traffic(random.Random(5), version):
        for data in burst:
            sender.kernel.send(data)
        sender.kernel.send(b"no frame")
        assert sender.carry(NUMBER)[1] == len(b"no frame")
        if is_by_python:
            # A neighbour without the C code, or with an older version, must be able to decode the datagrams.
            while receiver.is_readable(receiver.udp):
                size, spacing, _, _ = receive(receiver.udp, receiver.decoder.inbox, 0)
                receiver.decoder.open(0, size, spacing)
            received = receiver.frames[:]
            receiver.frames.clear()
        else:
            sender.udp.send(b"no datagram")
            assert receiver.carry(word=receiver.decoder.ordinary_key)[1] == len(b"no datagram")
            received = receiver.written()
        assert by_connection(received) == by_connection(burst)
        sent, written = sent + len(burst), written + len(received)
    assert written < sent * 0.7, "many packets were coalesced"
    assert sum(receiver.decoder.drops.values()) == 0


def test_packet_with_a_bad_checksum_is_not_coalesced(ends: tuple[End, End]) -> None:
    sender, receiver = ends
    receiver.open(sender.seal(small_frame(random.Random(1), 60)))
    frames = [Packet(1, 1300 * index, bytes(1300)).frame(has_checksum=True) for index in range(3)]
    frames[1] = frames[1][:-1] + b"x"
    for data in (*frames, b"no frame"):
        sender.kernel.send(data)
    sender.carry(NUMBER)
    sender.udp.send(b"no datagram")
    receiver.carry(word=receiver.decoder.ordinary_key)
    assert receiver.written() == frames


@pytest.mark.parametrize("version", [4, 6])
@pytest.mark.parametrize("capacity", [544, 1472, 8976])
def test_super_frames_pass_through_the_c_code_unchanged(ends: tuple[End, End], version: int, capacity: int) -> None:
    sender, receiver = ends
    receiver.udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
    receiver.open(sender.seal(small_frame(random.Random(1), 60)))
    sender.neighbour.sending.capacity = capacity
    rng = random.Random(6)
    for size in (1_301, 9_000, 59_000, 65_000, 2_600):
        data = super_frame(rng.randbytes(size), 1300, version)
        sender.kernel.send(data)
        sender.kernel.send(b"no frame")
        assert sender.carry(NUMBER)[1] == len(b"no frame")
        sender.udp.send(b"no datagram")
        assert receiver.carry(word=receiver.decoder.ordinary_key)[1] == len(b"no datagram")
        assert receiver.written() == [data]


def test_lost_datagram_of_a_super_frame_loses_only_its_own_payload(ends: tuple[End, End]) -> None:
    sender, receiver = ends
    receiver.udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
    receiver.open(sender.seal(small_frame(random.Random(1), 60)))
    receiver.frames.clear()
    payload = random.Random(7).randbytes(20_000)
    data = super_frame(payload, 1300)
    sender.encoder.frame.view[: len(data)] = data
    layout = sender.encoder.seal_super_frame(sender.neighbour.sending, len(data))
    assert layout is not None
    total, spacing = layout
    datagrams = [b"".join(sender.encoder.parts(at, min(total, at + spacing))) for at in range(0, total, spacing)]
    for index, datagram in enumerate(datagrams):
        if index != 5:
            sender.udp.send(datagram)
    fd, size, _, at = receiver.carry(word=receiver.decoder.ordinary_key)
    assert (fd, at) == (receiver.udp.fileno(), 0)
    receiver.decoder.open(0, size, size)
    sender.udp.send(b"no datagram")
    receiver.carry(word=receiver.decoder.ordinary_key)
    first, last = receiver.written()
    received = [packet for data in (first, *receiver.frames, last) for packet in packets(data)]
    slice_size = len(datagrams[0]) - 16 - 88 - sender.neighbour.sending.keys.aead.tag_size
    assert b"".join(packet.payload for packet in received) == payload[: 5 * slice_size] + payload[6 * slice_size :]
    offsets = [packet.sequence - 0xFFFF_FF00 & 0xFFFF_FFFF for packet in received]
    assert [payload[at : at + len(packet.payload)] for at, packet in zip(offsets, received, strict=True)] == [
        packet.payload for packet in received
    ]
    assert [at for at, packet in zip(offsets, received, strict=True) if packet.flags & CWR] == [0]
    assert [packet for packet in received if packet.flags & FIN] == [received[-1]]


def test_authenticated_but_malformed_datagrams_do_not_crash_the_receiver(ends: tuple[End, End]) -> None:
    sender, receiver = ends
    receiver.open(sender.seal(small_frame(random.Random(1), 60)))
    rng, sending = random.Random(8), sender.neighbour.sending
    whole = super_frame(rng.randbytes(2_000), 1300)
    for _ in range(1_000):
        size = rng.randint(0, 1400)
        body = bytearray(whole[:size] if rng.random() < 0.8 else rng.randbytes(size))
        for _ in range(rng.randint(0, 3) if body else 0):
            body[rng.randrange(min(len(body), 90))] = rng.choice((0, 1, 4, 5, 0x45, 0x60, 255, rng.getrandbits(8)))
        template, total = rng.choice((0, 76, 88, 88, 88, 88, 255)), rng.choice((1, 2, 2, 255))
        sender.encoder._body.view[: len(body)] = body
        word = sending.word(rng.choice((SEG, SEG, PACK)), template, total)
        sender.encoder.out.words[0:2] = memoryview(array("Q", (word, sending.take(1))))
        aead_, out = sending.keys.aead, sender.encoder.out
        aead_.seal(*aead_.prepare_seal(out.pointer(0), out.pointer(16), sender.encoder._body.pointer(0), len(body)))
        sender.udp.send(out.view[: 16 + len(body) + aead_.tag_size])
        sender.udp.send(b"no datagram")
        while (ready := receiver.carry(word=receiver.decoder.ordinary_key))[1] != len(b"no datagram"):
            receiver.decoder.open(ready[3], ready[1], ready[2])
        receiver.written()
    assert receiver.neighbour.receiving.replay.top == sending.counter


@pytest.mark.system
@pytest.mark.parametrize("machine", MACHINES)
def test_committed_library_is_reproducible_from_its_source(machine: str, tmp_path: Path) -> None:
    if shutil.which(f"{machine}-linux-gnu-gcc") is None:
        pytest.skip(f"there is no compiler for {machine}")
    version = subprocess.run((f"{machine}-linux-gnu-gcc", "-dumpversion"), capture_output=True, text=True, check=True)
    if version.stdout.strip() != "12":
        pytest.skip("only the compiler of Debian 12 reproduces the library")
    subprocess.run((str(SOURCE_DIR / "build.sh"), str(tmp_path)), check=True, capture_output=True)
    name = f"ordinary_frames-{machine}"
    assert (tmp_path / name).read_bytes() == (SOURCE_DIR / name).read_bytes()
