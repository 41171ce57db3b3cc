"""Runs one command block of the manual and checks its output. Tests that do so import `pytestmark` from here."""

import shutil
from pathlib import Path

import pytest

from tests.docs.examples import Example, examples
from tests.docs.machines import Shell
from tests.support.marks import NEEDS_PRIVILEGES

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
pytestmark = [
    NEEDS_PRIVILEGES,
    pytest.mark.skipif(shutil.which("dockerd") is None, reason="dockerd is not installed: no example is run"),
    pytest.mark.skipif(not Path("/bin/busybox").exists(), reason="busybox-static is not installed: no images"),
]


def run_example(example: Example, shells: dict[str, Shell], page: Path) -> None:
    for location, text in example.setup:
        shells[location].run(text)
    text = example.text
    if example.fails:
        *first, last = text.splitlines()
        text = "\n".join((*first, f"if {last}\nthen echo 'expected a failure'; false; fi"))
    for location in example.locations:
        output = shells[location].run_on_terminal(text) if example.on_terminal else shells[location].run(text)
    assert example.matches(output), f"{page.name}, line {example.line}:\n{example.text}\nprints\n{output}"


def run_page(page: Path, shells: dict[str, Shell]) -> None:
    for example in examples(page.read_text("utf-8"), "host1"):
        run_example(example, shells, page)
