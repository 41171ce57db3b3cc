"""Tests that a closed pipe neither interrupts a command nor hides its failure."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.timeouts import SLOW_TIMEOUT_S

ROOT = Path(__file__).parents[4]
PROGRAM = """
import os, sys
from adapters.tools.compose.child_output import run_shown
from adapters.shared.command_line import end_with_reader, run_program
def main():
    {}
sys.exit(run_program(main))
"""
CHILD = "return run_shown(['sh', '-ec', 'cat; echo err >&2; exit 3'], 'out', os.environ)"


def status_without_reader(*args: str) -> int:
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as pipe:
        return subprocess.call((sys.executable, *args), stdout=pipe, stderr=pipe, cwd=ROOT, timeout=SLOW_TIMEOUT_S)


@pytest.mark.parametrize(
    ("body", "status"),
    [
        ("print('x' * 100_000); print('x', file=sys.stderr); return 3", 3),
        ("print('buffered'); return 3", 3),
        (CHILD, 3),
        ("end_with_reader(); print('progress', file=sys.stderr); return 3", 141),
    ],
)
def test_only_a_stream_ends_with_its_reader(body: str, status: int) -> None:
    assert status_without_reader("-c", PROGRAM.format(body)) == status


@pytest.mark.parametrize(("args", "status"), [("help", 0), ("policy apply /nonexistent", 1), ("connect", 1)])
def test_a_command_keeps_its_status(args: str, status: int) -> None:
    assert status_without_reader("-m", "adapters.command.cli", *args.split()) == status


def test_the_output_of_a_program_reaches_a_pipe_that_is_read() -> None:
    result = subprocess.run((sys.executable, "-c", PROGRAM.format(CHILD)), capture_output=True, cwd=ROOT)
    assert (result.returncode, result.stdout, result.stderr) == (3, b"out", b"err\n")
