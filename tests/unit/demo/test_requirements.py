"""Tests that `make demo` refuses an unsuitable system before it installs anything."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize(
    ("program", "script", "reason"),
    [
        ("uname", "echo Darwin", "Linux virtual machine"),
        ("python", "echo Python 3.10.12; [ $1 = --version ]", "Python 3.11 or later"),
        ("id", "echo 1000", "sudo make demo"),
    ],
)
def test_demo_names_what_is_missing(tmp_path: Path, program: str, script: str, reason: str) -> None:
    (tmp_path / "bin").mkdir()
    for name, text in {"python": "true", program: script}.items():
        (tmp_path / "bin" / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / "bin" / name).chmod(0o755)
    command = (ROOT / "demo/requirements.sh", "demo", tmp_path)
    result = subprocess.run(command, env={"PATH": f"{tmp_path}/bin:/usr/bin:/bin"}, capture_output=True, text=True)
    assert result.returncode == 1
    assert reason in result.stderr
