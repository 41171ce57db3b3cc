"""Tests encoding and decoding of tunnelled frames when datagrams are lost, reordered, duplicated or forged."""

import random

import pytest

from datapath.sleeve import aead, frame
from datapath.sleeve.decoder import Drop
from datapath.sleeve.encoder import SEGMENTS_MAX
from tests.unit.datapath.sleeve.sleeve_pair import NUMBER, Pair, as_received, payloads, small_frame, super_frame

CIPHERS = (aead.PLAIN, aead.AEGIS, aead.CHACHA)
SHAPES = [(4, frame.TCP), (6, frame.TCP), (4, frame.UDP), (6, frame.UDP)]


@pytest.mark.parametrize("cipher", CIPHERS)
@pytest.mark.parametrize(("version", "protocol"), SHAPES)
@pytest.mark.parametrize("capacity", [544, 1472, 8976])
def test_super_frame_round_trips_in_datagrams_that_fit_the_path_mtu(
    cipher: int, version: int, protocol: int, capacity: int
) -> None:
    pair = Pair(cipher, capacity)
    rng = random.Random(1)
    for size in (1, 400, 1324, 18_000, 63_000 if capacity > 544 else 19_000):
        data = super_frame(rng.randbytes(size), 300, version, protocol)
        datagrams = pair.seal(data)
        assert max(map(len, datagrams)) <= capacity
        pair.receive(datagrams)
        assert pair.frames == [as_received(data)]
        pair.frames.clear()
    assert sum(pair.decoder.drops.values()) == 0


@pytest.mark.parametrize("cipher", CIPHERS)
def test_super_frame_that_needs_several_send_calls_loses_no_payload(cipher: int) -> None:
    pair = Pair(cipher, 544)
    payload = random.Random(6).randbytes(40_000)
    datagrams = pair.seal(super_frame(payload, 300))
    assert len(datagrams) > SEGMENTS_MAX
    assert {len(data) for data in datagrams[:-1]} == {544}
    pair.receive(datagrams)
    assert b"".join(payloads(data)[1] for data in pair.frames) == payload
    assert sum(pair.decoder.drops.values()) == 0


@pytest.mark.parametrize("cipher", CIPHERS)
@pytest.mark.parametrize(("version", "protocol"), SHAPES)
def test_lost_or_corrupted_datagrams_lose_only_their_own_payload(cipher: int, version: int, protocol: int) -> None:
    rng = random.Random(2)
    for trial in range(60):
        pair = Pair(cipher)
        payload = rng.randbytes(rng.randint(2_000, 60_000))
        segment = 1_100 if protocol == frame.UDP else 1_324
        datagrams = pair.seal(super_frame(payload, segment, version, protocol))
        delivered = [data for data in datagrams if rng.random() > 0.1]
        forged_count = 0
        if trial % 3 == 1:
            rng.shuffle(delivered)
        if trial % 3 == 2:
            delivered += rng.sample(delivered, len(delivered) // 2)
        if trial % 3 != 2:
            index = rng.randrange(len(delivered))
            forged_count = 1
            corrupted = bytearray(delivered[index])
            corrupted[-1] ^= 4
            delivered[index] = bytes(corrupted)
        pair.receive(delivered)
        slice_size = len(datagrams[0]) - 16 - pair.sending.keys.aead.tag_size - frame_head(version, protocol)
        received_size = sum(len(payloads(data)[1]) for data in pair.frames)
        intact = {data for data in delivered if data in datagrams}
        last = len(payload) - (len(datagrams) - 1) * slice_size
        assert received_size == len(intact) * slice_size - (datagrams[-1] in intact) * (slice_size - last)
        assert pair.decoder.drops[Drop.FORGED] == forged_count
        for data in pair.frames:
            offset, part, flags = payloads(data)
            if protocol == frame.TCP:
                assert payload[offset : offset + len(part)] == part
                assert bool(flags & 1) == (offset + len(part) == len(payload))
                assert bool(flags & 0x80) == (offset == 0)
            else:
                assert part in payload


def frame_head(version: int, protocol: int) -> int:
    return 10 + 26 + (20 if version == 4 else 40) + (32 if protocol == frame.TCP else 8)


@pytest.mark.parametrize("cipher", CIPHERS)
def test_small_frames_share_datagrams_and_keep_their_order(cipher: int) -> None:
    pair = Pair(cipher)
    rng = random.Random(3)
    sent, datagrams = [], []
    for _ in range(500):
        data = small_frame(rng, rng.randint(1, 600))
        pair.encoder.frame.view[: len(data)] = data
        while not pair.encoder.bundle(pair.sending, len(data)):
            closed = pair.encoder.close()
            assert closed is not None
            datagrams += pair.split_output(*closed[1:])
        sent.append(as_received(data))
    closed = pair.encoder.close()
    assert closed is not None
    datagrams += pair.split_output(*closed[1:])
    assert pair.encoder.close() is None
    assert len(datagrams) < 200
    pair.receive(datagrams)
    assert pair.frames == sent


def test_padding_does_not_leak_data_from_earlier_frames() -> None:
    pair = Pair(aead.PLAIN)
    rng = random.Random(4)
    marked = frame.NO_OFFLOAD + small_frame(rng, 0)[10:] + b"secret" * 200
    pair.seal(marked)
    fill = small_frame(rng, 700)
    for _ in range(4):
        pair.encoder.frame.view[: len(fill)] = fill
        assert pair.encoder.bundle(pair.sending, len(fill))
    closed = pair.encoder.close()
    assert closed is not None
    assert b"secret" not in b"".join(pair.split_output(*closed[1:]))


@pytest.mark.parametrize("cipher", CIPHERS)
def test_fragmented_frame_is_reassembled_despite_reordering_and_duplicates(cipher: int) -> None:
    pair = Pair(cipher, 544)
    rng = random.Random(5)
    data = small_frame(rng, 10_028)
    datagrams = pair.seal(data)
    rng.shuffle(datagrams)
    pair.receive(datagrams + datagrams)
    assert pair.frames == [as_received(data)]
    assert pair.decoder.pieces.held == 0
    assert pair.decoder.drops[Drop.REPLAYED] == len(datagrams)


@pytest.mark.parametrize("cipher", CIPHERS)
def test_control_message_is_padded_to_the_requested_size_and_delivered(cipher: int) -> None:
    pair = Pair(cipher)
    size = pair.encoder.seal_control(pair.sending, b"hello", 1000)
    assert size == 1000
    pair.receive(pair.split_output(size, size))
    assert pair.messages[0].rstrip(b"\0") == b"hello"


def test_receiver_rewrites_only_the_via_tag() -> None:
    pair = Pair(aead.AEGIS)
    data = small_frame(random.Random(7), 64)
    pair.receive(pair.seal(data))
    assert frame.tags(memoryview(pair.frames[0])) == (0x5000 | NUMBER, 0x2456, 0x0789)


def test_malformed_bundles_are_dropped_and_counted() -> None:
    pair = Pair(aead.AEGIS)
    for body in (b"\xff\xff\1", b"\5\0hello", b"\x40\0" + bytes(64), b"\1"):
        pair.encoder.frame.view[: len(body)] = body
        pair.encoder._body.view[: len(body)] = body
        size = pair.encoder._seal_one(pair.sending, 2, 0, len(body))
        pair.receive(pair.split_output(size, size))
    assert pair.frames == []
    assert pair.decoder.drops[Drop.MALFORMED] == 3
