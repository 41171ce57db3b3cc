"""Runs the examples that the simulator's tutorial only describes, and compares their output with the recipe's."""

from pathlib import Path

import pytest

from tests.docs.example_runner import DOCS
from tests.docs.examples import FENCE, output_matches

pytestmark = pytest.mark.nightly("a long guide")
PAGE = DOCS / "tutorial" / "simulator.md"
RECIPES = Path(__file__).parent / "recipes" / "simulator.md"


def test_the_recipes_print_the_documented_output(capsys: pytest.CaptureFixture[str]) -> None:
    scope: dict[str, object] = {}
    for code in (_blocks(PAGE, "python")[0], *_blocks(RECIPES, "python")):
        exec(compile(code, RECIPES.name, "exec"), scope)
    printed = capsys.readouterr().out
    assert output_matches(printed, "".join(_blocks(RECIPES, "text"))), printed


def _blocks(page: Path, language: str) -> list[str]:
    return [text for _, info, text in FENCE.findall(page.read_text("utf-8")) if info == language]
