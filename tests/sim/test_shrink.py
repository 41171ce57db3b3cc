"""Tests that the simulator finds an injected bug, and shrinks the failing scenario to a few steps."""

import pytest

from sim.run import play, run_seed
from sim.scenario import Scenario
from sim.scenario_file import dump, load
from sim.shrink import kind_of, shrink
from tests.sim import planted

pytestmark = pytest.mark.nightly("slow tests of the simulator's tools")
SEEDS_MAX = 60
STEPS_MAX = 6


def violation(scenario: Scenario) -> str:
    return play(scenario).violation


def test_scenario_that_exposes_an_injected_bug_shrinks_to_a_few_steps() -> None:
    with planted.publish_before_durable():
        failure = next(report for seed in range(SEEDS_MAX) if (report := run_seed(seed)).violation)
        scenario = failure.scenario
        shrunk = shrink(scenario, violation, runs_max=1_000).scenario
        assert len(shrunk.steps) <= STEPS_MAX
        assert len(shrunk.hosts) <= len(scenario.hosts)
        assert kind_of(violation(load(dump(shrunk)))) == kind_of(failure.violation), "also when read from its file"
    assert not violation(shrunk), "the injected bug caused the violation"
