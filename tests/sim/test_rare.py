"""Checks that each scenario in `rare.py` reaches the rare code path that it targets, and violates no invariant."""

from dataclasses import replace
from pathlib import Path

import pytest

from sim.explore.coverage import FORBIDDEN_MARKS
from sim.run import play
from tests.sim.rare import RARE, SEEDS, UNIT

pytestmark = pytest.mark.system
TESTS = Path(__file__).parents[1] / "unit"


@pytest.mark.parametrize("mark", RARE)
def test_scenario_reaches_its_coverage_mark_without_a_violation(mark: str) -> None:
    for seed in SEEDS:
        report = play(replace(RARE[mark], seed=seed))
        assert not report.violation
        assert len(report.scenario.steps) == len(RARE[mark].steps), "no step was skipped"
        if report.marks.get(mark):
            return
    pytest.fail(f"none of the seeds {', '.join(SEEDS)} reaches {mark}: does the scenario still trigger it?")


@pytest.mark.parametrize(("mark", "path"), UNIT.items())
def test_coverage_mark_without_a_scenario_is_asserted_in_a_unit_test(mark: str, path: str) -> None:
    assert f'marks["{mark}"] == 1' in (TESTS / path).read_text("utf-8")


def test_every_forbidden_coverage_mark_has_a_unit_test() -> None:
    assert set(FORBIDDEN_MARKS) <= set(UNIT)
