"""Tests that a random simulation, saved as a scenario file, replays as exactly the same run."""

import pytest

from sim.explore.campaign import run_seed
from sim.run import play
from sim.scenario_file import dump, load

pytestmark = pytest.mark.nightly("slow tests of the simulator's tools")


@pytest.mark.parametrize("seed", [1, 5, 6, 8])
def test_run_saved_as_a_scenario_file_replays_with_the_same_trace_hash(seed: int) -> None:
    report = run_seed(seed)
    assert report.scenario.steps
    replayed = play(load(dump(report.scenario)))
    assert replayed.proof == report.proof
    assert replayed.scenario == report.scenario
