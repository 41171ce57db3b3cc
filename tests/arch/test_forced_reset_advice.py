"""A message that suggests a forced reset says in the same line what that destroys."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]
SUGGESTION = re.compile(r"'weave reset --force'|before reset or use --force")
COST = re.compile(r"deletes|discards|FORCED_RESET_COST")


def texts(node: ast.AST) -> Iterator[str]:
    """Yield each string literal, and the source of each f-string."""
    if isinstance(node, ast.JoinedStr | ast.Constant):
        yield ast.unparse(node).replace("\\'", "'")
    else:
        for child in ast.iter_child_nodes(node):
            yield from texts(child)


def test_each_suggestion_of_a_forced_reset_names_its_cost() -> None:
    sources = (path.read_text("utf-8") for package in ("core", "adapters") for path in (ROOT / package).rglob("*.py"))
    messages = (text for source in sources if "--force" in source for text in texts(ast.parse(source)))
    suggestions = [line for message in messages for line in message.split("\\n") if SUGGESTION.search(line)]
    assert suggestions
    assert [line for line in suggestions if not COST.search(line)] == []
