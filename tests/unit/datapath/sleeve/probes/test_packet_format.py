"""Tests that probes sent through VXLAN are accepted only if they are authentic and complete."""

import random

from datapath.sleeve.probes import packet_format
from datapath.sleeve.probes.packet_format import FastProbe

KEY = bytes(range(32))
PROBE = FastProbe(packet_format.HEARS | packet_format.IS_FULL, b"12345678", 1 << 50, 1376)


def test_probe_round_trips_through_encoding_and_decoding() -> None:
    data = packet_format.frame_to(bytes((10, 1, 2, 3)), packet_format.encode(PROBE, KEY))
    assert len(data) == 10 + 14 + 1376
    assert data[10:24] == bytes.fromhex("02000a010203 020100000000 88b5")
    parsed = packet_format.parse_frame(memoryview(data))
    assert parsed is not None
    assert parsed[0] == bytes(4)
    assert packet_format.tag_of(parsed[1]) == PROBE.tag
    assert packet_format.decode(parsed[1], KEY) == PROBE


def test_ipv6_probe_frame_carries_the_underlay_address() -> None:
    address = bytes(range(16))
    data = packet_format.frame_to(address, packet_format.encode(PROBE, KEY))
    assert data[10:40] == bytes.fromhex("020000000000 020100000000 88b6") + address
    parsed = packet_format.parse_frame(memoryview(data))
    assert parsed is not None
    assert parsed[0] == address
    assert packet_format.decode(parsed[1], KEY) == PROBE


def test_a_probe_with_any_changed_bit_is_rejected() -> None:
    data = bytearray(packet_format.encode(FastProbe(0, b"12345678", 7, packet_format.SMALL_SIZE), KEY))
    for bit in range(8 * len(data)):
        data[bit // 8] ^= 1 << bit % 8
        view = memoryview(data)
        assert packet_format.tag_of(view) is None or packet_format.decode(view, KEY) is None
        data[bit // 8] ^= 1 << bit % 8
    assert packet_format.decode(memoryview(data), KEY) is not None
    assert packet_format.decode(memoryview(data), bytes(32)) is None
    assert packet_format.decode(memoryview(data + b"\0"), KEY) is None


def test_random_bytes_are_never_accepted_as_a_probe() -> None:
    rng = random.Random(1)
    for _ in range(5_000):
        view = memoryview(bytearray(b"\1" + rng.randbytes(rng.randint(0, 100))))
        parsed = packet_format.parse_frame(view)
        assert parsed is None
        if packet_format.tag_of(view) is not None:
            assert packet_format.decode(view, KEY) is None
