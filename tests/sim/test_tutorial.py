"""Runs the code blocks of the simulator tutorial in order, and compares their output with the tutorial's."""

import io
import re
from contextlib import redirect_stdout
from pathlib import Path
from unittest.mock import patch

import pytest

from sim.run import play
from sim.scenario_file import load
from tests.docs.examples import output_matches, varying_of

pytestmark = pytest.mark.nightly("a long guide")
TUTORIAL = Path(__file__).parents[2] / "docs" / "tutorial"
BLOCK = re.compile(r"```python\n(.*?)```\n(?:\n((?:<!--[^\n]*\n)*)```text\n(.*?)```\n)?", re.DOTALL)


def test_every_tutorial_code_block_prints_the_documented_output(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    text = (TUTORIAL / "simulator.md").read_text("utf-8")
    blocks = BLOCK.findall(text)
    assert len(blocks) == text.count("```python")
    scope: dict[str, object] = {}
    for code, comments, expected in blocks:
        printed = io.StringIO()
        with redirect_stdout(printed):
            exec(compile(code, "simulator.md", "exec"), scope)
        assert output_matches(printed.getvalue(), expected, varying_of(comments)), (
            f"{code}\nprints\n{printed.getvalue()}"
        )
    (first_test,) = (value for name, value in scope.items() if name.startswith("test_"))
    first_test()
    assert len(scope["long"].steps) > 20
    assert len(scope["small"].scenario.steps) <= 6
    assert scope["small"].violation.startswith("I3:")
    for name in ("partition.html", "nobody-is-asked.html"):
        assert (tmp_path / name).read_text("utf-8").startswith("<!DOCTYPE html>")


def test_tutorial_timeline_shows_the_violation_that_its_scenario_produces() -> None:
    scenario = load((TUTORIAL / "nobody-is-asked.json").read_text("utf-8"))
    assert len(scenario.steps) <= 6
    assert not play(scenario).violation
    targets = ("core.ipam.removal.takeover.required_voters", "core.ipam.removal.takeover_votes.required_voters")
    with patch(targets[0], lambda context, _: (context.me,)), patch(targets[1], lambda context, _: (context.me,)):
        violation = play(scenario).violation
    assert violation.startswith("I3: ")
    assert "Invariant I3 was violated" in (TUTORIAL / "nobody-is-asked.svg").read_text("utf-8")
