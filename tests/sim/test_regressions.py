"""Scenarios from `make soak` that once violated an invariant, stored in `regressions` and named after their cause."""

from pathlib import Path

import pytest

from sim.run import play
from sim.scenario_file import load

pytestmark = pytest.mark.system
FILES = sorted((Path(__file__).parent / "regressions").glob("*.json"))


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_regression_scenario_violates_no_invariant(path: Path) -> None:
    scenario = load(path.read_text("utf-8"))
    report = play(scenario)
    assert not report.violation, f"see: weave sim timeline {path}"
    assert report.scenario.steps == scenario.steps, "a step was skipped, so the scenario may no longer reach its case"
