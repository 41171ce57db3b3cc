"""Checks that the list of coverage marks (rare code paths that the simulator counts) matches the source."""

import ast
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from core.coverage_marks import MARKS

pytestmark = pytest.mark.system
CORE = Path(__file__).parents[3] / "core"


def marked() -> Iterator[str]:
    """Yield the name in every `.mark("name")` call, or the call's location if the name is not a literal."""
    for path in sorted(CORE.rglob("*.py")):
        for node in ast.walk(ast.parse(path.read_text("utf-8"))):
            if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr == "mark":
                argument = node.args[0]
                yield str(argument.value) if isinstance(argument, ast.Constant) else f"{path.name}:{node.lineno}"


def test_every_coverage_mark_is_listed_and_occurs_exactly_once_in_the_source() -> None:
    assert Counter(marked()) == Counter(MARKS)
