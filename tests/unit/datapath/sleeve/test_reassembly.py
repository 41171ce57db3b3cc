"""Tests the reassembly of fragmented frames, and its limits."""

import random

import pytest

from datapath.sleeve import aead
from datapath.sleeve.frame import FRAME_SIZE_MAX
from datapath.sleeve.reassembly import Reassembly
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


@pytest.mark.parametrize(
    ("index", "total", "size"),
    [(0, 2, 1), (2, 2, 1), (1, 3, 1), (1, 2, FRAME_SIZE_MAX)],
    ids=["duplicate", "index", "total", "size"],
)
def test_fragment_that_contradicts_its_frame_drops_the_frame(index: int, total: int, size: int) -> None:
    frames = Reassembly()
    frames.add((1, 0), 0, 2, b"a", 0)
    assert frames.add((1, 0), index, total, bytes(size), 0) is None
    assert (frames.held, frames.given_up) == (0, 1)
