"""Tests the reassembly of fragmented frames, and its limits."""

from __future__ import annotations

import random

from datapath.sleeve import aead
from tests.unit.datapath.sleeve.sleeve_pair import Pair, small_frame


def test_incomplete_frames_use_bounded_memory_and_expire() -> None:
    pair = Pair(aead.AEGIS, 544)
    rng = random.Random(6)
    for _ in range(700):
        pair.receive(pair.seal(small_frame(rng, 9_000))[:-1])
    assert pair.decoder.pieces.held <= 4 << 20
    pair.now_ms = 10_000
    pair.decoder.pieces.expire(pair.now_ms)
    assert pair.decoder.pieces.held == 0
    assert pair.decoder.pieces.given_up == 700
    assert pair.frames == []
