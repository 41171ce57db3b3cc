"""Runs one command block of the manual and checks its output. Tests that do so import `pytestmark` from here."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from tests.docs.examples import Example, output_matches
from tests.docs.machines import Shell

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
REVERSE_PROXY = DOCS / "how-to" / "reverse-proxy.md"
"""`test_reverse_proxy.py` runs this page, with the real programs."""
pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="hosts are namespaces, which need root"),
    pytest.mark.skipif(shutil.which("dockerd") is None, reason="dockerd is not installed: no example is run"),
    pytest.mark.skipif(not Path("/bin/busybox").exists(), reason="busybox-static is not installed: no images"),
]


def run_example(example: Example, shells: dict[str, Shell], page: Path) -> None:
    for location, text in example.setup:
        shells[location].run(text)
    for location in example.locations:
        output = shells[location].run(example.text)
    if example.expected_output is not None:
        where = f"{page.name}, line {example.line}"
        assert output_matches(output, example.expected_output), f"{where}:\n{example.text}\nprints\n{output}"
