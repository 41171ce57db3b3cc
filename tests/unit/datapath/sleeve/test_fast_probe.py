"""Probes through VXLAN are accepted only if they are authentic and complete."""

from __future__ import annotations

import random

from datapath.probes import probe
from datapath.probes.probe import FastProbe

KEY = bytes(range(32))
ONE = FastProbe(probe.HEARS | probe.IS_FULL, b"12345678", 1 << 50, 1376)


def test_a_probe_is_decoded_as_it_was_encoded() -> None:
    data = probe.frame_to(bytes((10, 1, 2, 3)), probe.encode(ONE, KEY))
    assert len(data) == 10 + 14 + 1376
    assert data[10:24] == bytes.fromhex("02000a010203 020100000000 88b5")
    found = probe.parse_frame(memoryview(data))
    assert found is not None
    assert found[0] == bytes(4)
    assert probe.tag_of(found[1]) == ONE.tag
    assert probe.decode(found[1], KEY) == ONE


def test_a_probe_by_ipv6_contains_the_address() -> None:
    address = bytes(range(16))
    data = probe.frame_to(address, probe.encode(ONE, KEY))
    assert data[10:40] == bytes.fromhex("020000000000 020100000000 88b6") + address
    found = probe.parse_frame(memoryview(data))
    assert found is not None
    assert found[0] == address
    assert probe.decode(found[1], KEY) == ONE


def test_a_probe_with_any_changed_bit_is_rejected() -> None:
    data = bytearray(probe.encode(FastProbe(0, b"12345678", 7, probe.SMALL_SIZE), KEY))
    for bit in range(8 * len(data)):
        data[bit // 8] ^= 1 << bit % 8
        view = memoryview(data)
        assert probe.tag_of(view) is None or probe.decode(view, KEY) is None
        data[bit // 8] ^= 1 << bit % 8
    assert probe.decode(memoryview(data), KEY) is not None
    assert probe.decode(memoryview(data), bytes(32)) is None
    assert probe.decode(memoryview(data + b"\0"), KEY) is None


def test_random_bytes_are_never_taken_for_a_probe() -> None:
    rng = random.Random(1)
    for _ in range(5_000):
        view = memoryview(bytearray(b"\1" + rng.randbytes(rng.randint(0, 100))))
        found = probe.parse_frame(view)
        assert found is None
        if probe.tag_of(view) is not None:
            assert probe.decode(view, KEY) is None
