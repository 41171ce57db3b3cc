"""A short run of `make endurance`, which is long enough to fill the connection table of a small host."""

import sys
from pathlib import Path

import pytest

from tests.endurance.run import endure
from tests.support.docker_daemon import pytestmark as pytestmark

MINUTES = 6


@pytest.mark.parametrize("is_encrypted", [True, False], ids=["encrypted", "unencrypted"])
def test_nothing_breaks_or_grows(is_encrypted: bool, tmp_path: Path) -> None:
    program = Path(sys.executable).with_name("weave")
    assert endure(program, MINUTES, tmp_path, tmp_path / "chart.svg", is_encrypted=is_encrypted) == []
