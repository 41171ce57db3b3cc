"""Tests that the cutover of a migration cannot be interrupted, and that a killed one leaves no agent behind."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.shared.command_line import Failure
from adapters.shared.weave_net.handover import await_turn
from adapters.tools.migration import command, switch

KILLED_IMPORT = """
import os, sys
from adapters.tools.migration import switch
switch.WEAVE = ("sh", "-c", f"exec <{sys.argv[1]}; kill -9 {os.getpid()}; read line")
with switch._Launch([], ""):
    pass
"""
"""An import that dies before its agent has loaded. Its `weave launch` runs until a FIFO has a line."""


@pytest.fixture
def orphaned_launch(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[int]:
    """Yield the descriptor of that FIFO."""
    monkeypatch.setenv("WEAVE_RUNTIME_DIR", str(tmp_path))
    os.mkfifo(tmp_path / "fifo")
    fifo = os.open(tmp_path / "fifo", os.O_RDWR)
    result = subprocess.run((sys.executable, "-c", KILLED_IMPORT, tmp_path / "fifo"))
    assert result.returncode == -signal.SIGKILL
    yield fifo
    os.close(fifo)


def test_the_agent_of_a_killed_import_does_not_start_but_a_later_one_does(orphaned_launch: int, tmp_path: Path) -> None:
    assert not await_turn(tmp_path)
    os.write(orphaned_launch, b"\n")
    with command._alone():
        assert await_turn(tmp_path)


@pytest.mark.usefixtures("orphaned_launch")
def test_a_repeated_import_does_not_begin_beside_the_launch_of_a_killed_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(command, "READY_TIMEOUT_S", 0)
    with pytest.raises(Failure, match="an interrupted 'weave import' is still launching"), command._alone():
        pass


def test_control_c_during_the_switch_is_acknowledged_and_held_back(capfd: pytest.CaptureFixture[str]) -> None:
    with switch.uninterrupted() as received:
        signal.raise_signal(signal.SIGINT)
    assert received == [signal.SIGINT]
    assert "cannot be interrupted" in capfd.readouterr().err
