"""Tests that the userspace transport's C fast path matches the Python code, and leaves unusual frames to Python."""

from __future__ import annotations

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
from tests.unit.datapath.sleeve.loopback_end import NUMBER, End, joined
from tests.unit.datapath.sleeve.sleeve_pair import as_received, small_frame, super_frame
from tests.unit.datapath.sleeve.tcp_packets import ACK, CWR, ECE, FIN, PSH, Packet, packets

FOLDER = Path(ordinary_frames.__file__).parent
UDP_GRO = 104
CIPHERS = (aead.AEGIS, aead.CHACHA, aead.PLAIN)


@pytest.fixture(params=CIPHERS, ids=["aegis", "chacha", "plain"])
def ends(request: pytest.FixtureRequest) -> Iterator[tuple[End, End]]:
    if ordinary_frames.load() is None:
        pytest.skip(f"there is no compiled code for {platform.machine()}")
    one, two = joined(request.param)
    yield one, two
    one.close()
    two.close()


def test_c_and_python_senders_share_one_counter_without_reuse(ends: tuple[End, End]) -> None:
    one, two = ends
    rng = random.Random(1)
    datagrams, sent, counters = super_frame(bytes(9000), 1300, protocol=frame.UDP), [], []
    for _ in range(20):
        some = [small_frame(rng, rng.randint(1, 400)) for _ in range(rng.randint(0, 6))]
        for data in (*some, datagrams):
            one.kernel.send(data)
        # The C code passes UDP super-frames to Python.
        assert one.carry(NUMBER) == (one.tap.fileno(), len(datagrams), 0, 0)
        assert one.encoder.frame.view[: len(datagrams)] == datagrams
        own = small_frame(rng, 50)
        one.udp.send(one.seal(own))
        sent += [as_received(data) for data in (*some, own)]
        while two.is_waiting(two.udp):
            datagram = two.udp.recv(70_000)
            counters.append(int.from_bytes(datagram[8:16], "little"))
            two.open(datagram)
    assert counters == list(range(len(counters)))
    assert [data[:24] + data[26:] for data in two.frames] == [data[:24] + data[26:] for data in sent]


def test_c_receiver_passes_replayed_forged_and_reordered_datagrams_to_python(ends: tuple[End, End]) -> None:
    one, two = ends
    rng = random.Random(2)
    frames = [small_frame(rng, rng.randint(1, 400)) for _ in range(8)]
    datagrams = [one.seal(data) for data in frames]
    forged = datagrams[4][:-1] + bytes((datagrams[4][-1] ^ 1,))
    two.open(datagrams[0])
    word = two.decoder.ordinary_key
    assert word is not None
    drops = two.decoder.drops
    # Loss and reordering put datagrams out of sequence.
    for usual, unusual, drop in (
        (datagrams[1:4], datagrams[2], Drop.REPLAYED),
        ((), forged, Drop.FORGED),
        (datagrams[4:5], datagrams[6], None),
        (datagrams[7:8], datagrams[5], None),
    ):
        for datagram in (*usual, unusual):
            one.udp.send(datagram)
        assert two.carry(word=word) == (two.udp.fileno(), len(unusual), len(unusual), 0)
        before = dict(drops)
        two.open(unusual)
        assert {each: drops[each] - before[each] for each in drops if drops[each] != before[each]} == (
            {} if drop is None else {drop: 1}
        )
    assert two.written() == [frames[index] for index in (1, 2, 3, 4, 7)]
    assert two.frames == [frames[index] for index in (0, 6, 5)]
    assert two.neighbour.newest == two.neighbour.receiving.replay.top == 8
    assert two.neighbour.receiving.bytes == sum(map(len, datagrams))


def test_malformed_frames_and_failed_tap_writes_are_counted(ends: tuple[End, End]) -> None:
    one, two = ends
    good = small_frame(random.Random(3), 60)
    two.open(one.seal(good))
    one.udp.send(one.seal(b"without tags" * 9))
    one.udp.send(one.seal(good))
    last = one.seal(good)
    one.udp.send(last[:-1])
    two.kernel.close()
    assert two.carry(word=two.decoder.ordinary_key)[:2] == (two.udp.fileno(), len(last) - 1)
    assert two.decoder.drops[Drop.MALFORMED] == 1
    assert two.counts == {NOT_TAKEN: 1}


def test_empty_datagrams_and_connection_refused_errors_are_counted(ends: tuple[End, End]) -> None:
    one, two = ends
    two.open(one.seal(small_frame(random.Random(4), 60)))
    one.udp.send(b"")
    one.udp.send(b"no datagram")
    assert two.carry(word=two.decoder.ordinary_key)[1] == len(b"no datagram")
    assert two.counts == {EMPTY: 1}
    one.udp.close()
    two.udp.send(b"nobody is there")
    two.kernel.send(b"no frame")
    assert two.carry(NUMBER, two.decoder.ordinary_key)[0] == two.tap.fileno()
    assert two.counts == {EMPTY: 1, REFUSED: 1}


def test_c_receiver_uses_the_new_key_after_a_key_rotation(ends: tuple[End, End]) -> None:
    one, two = ends
    frames = [small_frame(random.Random(seed), 60) for seed in range(3)]
    two.open(one.seal(frames[0]))
    old = two.decoder.ordinary_key
    if one.neighbour.sending.keys.aead.cipher == aead.PLAIN:
        return
    one.neighbour.sending.keys.rotate(0, 0)
    two.open(one.seal(frames[1]))
    new = two.decoder.ordinary_key
    assert old != new
    one.udp.send(one.seal(frames[2]))
    one.udp.send(b"no datagram")
    assert two.carry(word=new)[1] == len(b"no datagram")
    assert two.written() == [frames[2]]


def traffic(rng: random.Random, version: int) -> Iterator[list[bytes]]:
    """Yield bursts of frames from three TCP connections, with occasional gaps, short segments and unusual flags."""
    next_, segment, port = {port: rng.getrandbits(32) for port in (1, 2, 3)}, 1324 if version == 4 else 1304, 1
    unusual = ("other", "other", "short", "short", "empty", "lost", "window", PSH, FIN, ECE, CWR)
    for _ in range(60):
        burst = []
        for _ in range(rng.randint(1, 8)):
            what = rng.choice(unusual) if rng.random() < 0.4 else ""
            port = rng.choice((1, 2, 3)) if what == "other" else port
            size = {"short": 700, "empty": 0}.get(str(what), segment)
            sequence = next_[port] + 500 * (what == "lost") & 0xFFFF_FFFF
            flags, window = ACK | (what if isinstance(what, int) else 0), 512 - (what == "window")
            burst.append(Packet(port, sequence, rng.randbytes(size), flags, window, version))
            next_[port] = sequence + size & 0xFFFF_FFFF
        yield [each.frame(has_checksum=rng.random() < 0.5) for each in burst]


def by_connection(frames: list[bytes]) -> list[Packet]:
    """Return the packets in the frames, grouped by connection and otherwise in order."""
    return sorted((each for data in frames for each in packets(data)), key=lambda each: each.port)


@pytest.mark.parametrize("version", [4, 6])
@pytest.mark.parametrize("is_by_python", [False, True])
def test_coalesced_tcp_packets_segment_back_into_the_originals(
    ends: tuple[End, End], version: int, *, is_by_python: bool
) -> None:
    one, two = ends
    two.udp.setsockopt(socket.IPPROTO_UDP, UDP_GRO, 1)
    two.open(one.seal(small_frame(random.Random(1), 60)))
    two.frames.clear()
    sent = written = 0
    for burst in traffic(random.Random(5), version):
        for data in burst:
            one.kernel.send(data)
        one.kernel.send(b"no frame")
        assert one.carry(NUMBER)[1] == len(b"no frame")
        if is_by_python:
            # A neighbour without the C code, or with an older version, must be able to decode the datagrams.
            while two.is_waiting(two.udp):
                size, spacing, _ = receive(two.udp, two.decoder.inbox, 0)
                two.decoder.open(0, size, spacing)
            got = two.frames[:]
            two.frames.clear()
        else:
            one.udp.send(b"no datagram")
            assert two.carry(word=two.decoder.ordinary_key)[1] == len(b"no datagram")
            got = two.written()
        assert by_connection(got) == by_connection(burst)
        sent, written = sent + len(burst), written + len(got)
    assert written < sent * 0.7, "many were joined"
    assert sum(two.decoder.drops.values()) == 0


def test_packet_with_a_bad_checksum_is_not_coalesced(ends: tuple[End, End]) -> None:
    one, two = ends
    two.open(one.seal(small_frame(random.Random(1), 60)))
    frames = [Packet(1, 1300 * index, bytes(1300)).frame(has_checksum=True) for index in range(3)]
    frames[1] = frames[1][:-1] + b"x"
    for data in (*frames, b"no frame"):
        one.kernel.send(data)
    one.carry(NUMBER)
    one.udp.send(b"no datagram")
    two.carry(word=two.decoder.ordinary_key)
    assert two.written() == frames


@pytest.mark.parametrize("version", [4, 6])
@pytest.mark.parametrize("capacity", [544, 1472, 8976])
def test_super_frames_pass_through_the_c_code_unchanged(ends: tuple[End, End], version: int, capacity: int) -> None:
    one, two = ends
    two.udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
    two.open(one.seal(small_frame(random.Random(1), 60)))
    one.neighbour.sending.capacity = capacity
    rng = random.Random(6)
    for size in (1_301, 9_000, 59_000, 65_000, 2_600):
        data = super_frame(rng.randbytes(size), 1300, version)
        one.kernel.send(data)
        one.kernel.send(b"no frame")
        assert one.carry(NUMBER)[1] == len(b"no frame")
        one.udp.send(b"no datagram")
        assert two.carry(word=two.decoder.ordinary_key)[1] == len(b"no datagram")
        assert two.written() == [data]


def test_lost_datagram_of_a_super_frame_loses_only_its_own_payload(ends: tuple[End, End]) -> None:
    one, two = ends
    two.udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
    two.open(one.seal(small_frame(random.Random(1), 60)))
    two.frames.clear()
    payload = random.Random(7).randbytes(20_000)
    data = super_frame(payload, 1300)
    one.encoder.frame.view[: len(data)] = data
    cut = one.encoder.seal_super_frame(one.neighbour.sending, len(data))
    assert cut is not None
    total, spacing = cut
    datagrams = [b"".join(one.encoder.parts(at, min(total, at + spacing))) for at in range(0, total, spacing)]
    for index, datagram in enumerate(datagrams):
        if index != 5:
            one.udp.send(datagram)
    fd, size, _, at = two.carry(word=two.decoder.ordinary_key)
    assert (fd, at) == (two.udp.fileno(), 0)
    two.decoder.open(0, size, size)
    one.udp.send(b"no datagram")
    two.carry(word=two.decoder.ordinary_key)
    first, last = two.written()
    got = [each for data in (first, *two.frames, last) for each in packets(data)]
    slice_size = len(datagrams[0]) - 16 - 88 - one.neighbour.sending.keys.aead.tag_size
    assert b"".join(each.payload for each in got) == payload[: 5 * slice_size] + payload[6 * slice_size :]
    places = [each.sequence - 0xFFFF_FF00 & 0xFFFF_FFFF for each in got]
    assert [payload[at : at + len(each.payload)] for at, each in zip(places, got, strict=True)] == [
        each.payload for each in got
    ]
    assert [at for at, each in zip(places, got, strict=True) if each.flags & CWR] == [0]
    assert [each for each in got if each.flags & FIN] == [got[-1]]


def test_authenticated_but_malformed_datagrams_do_not_crash_the_receiver(ends: tuple[End, End]) -> None:
    one, two = ends
    two.open(one.seal(small_frame(random.Random(1), 60)))
    rng, sending = random.Random(8), one.neighbour.sending
    whole = super_frame(rng.randbytes(2_000), 1300)
    for _ in range(1_000):
        size = rng.randint(0, 1400)
        body = bytearray(whole[:size] if rng.random() < 0.8 else rng.randbytes(size))
        for _ in range(rng.randint(0, 3) if body else 0):
            body[rng.randrange(min(len(body), 90))] = rng.choice((0, 1, 4, 5, 0x45, 0x60, 255, rng.getrandbits(8)))
        template, total = rng.choice((0, 76, 88, 88, 88, 88, 255)), rng.choice((1, 2, 2, 255))
        one.encoder._body.view[: len(body)] = body
        word = sending.word(rng.choice((SEG, SEG, PACK)), template, total)
        one.encoder.out.words[0:2] = memoryview(array("Q", (word, sending.take(1))))
        aead_, out = sending.keys.aead, one.encoder.out
        aead_.seal(*aead_.prepare_seal(out.pointer(0), out.pointer(16), one.encoder._body.pointer(0), len(body)))
        one.udp.send(out.view[: 16 + len(body) + aead_.tag_size])
        one.udp.send(b"no datagram")
        while (ready := two.carry(word=two.decoder.ordinary_key))[1] != len(b"no datagram"):
            two.decoder.open(ready[3], ready[1], ready[2])
        two.written()
    assert two.neighbour.receiving.replay.top == sending.counter


@pytest.mark.parametrize("machine", ["x86_64", "aarch64"])
def test_committed_library_is_reproducible_from_its_source(machine: str, tmp_path: Path) -> None:
    if shutil.which(f"{machine}-linux-gnu-gcc") is None:
        pytest.skip(f"there is no compiler for {machine}")
    version = subprocess.run((f"{machine}-linux-gnu-gcc", "-dumpversion"), capture_output=True, text=True, check=True)
    if version.stdout.strip() != "12":
        pytest.skip("another compiler than that of Debian 12 makes other bytes")
    subprocess.run((str(FOLDER / "build_ordinary_frames.sh"), str(tmp_path)), check=True, capture_output=True)
    name = f"ordinary_frames-{machine}"
    assert (tmp_path / name).read_bytes() == (FOLDER / name).read_bytes()
