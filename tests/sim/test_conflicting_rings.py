"""Simulates hosts that are repeatedly launched with conflicting IP ranges, or conflicting divisions of one range."""

import pytest

from sim.generate import draw
from sim.run import play

pytestmark = pytest.mark.nightly("large or long simulations")
SEEDS = range(12)


@pytest.mark.parametrize("seed", SEEDS)
def test_relaunches_with_conflicting_rings_violate_no_invariant(seed: int) -> None:
    report = play(draw(seed, "rings"), profile="rings")
    assert not report.violation, f"see: weave sim timeline {seed} --profile rings"
    assert report.actions["relaunch"] > 1
