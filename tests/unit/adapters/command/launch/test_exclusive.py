"""Tests the lock of the commands that replace the agent."""

import subprocess
from pathlib import Path

import pytest

from adapters.command.launch import exclusive
from adapters.shared import systemd_unit
from adapters.shared.command_line import Failure


def test_second_command_waits_and_then_gives_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    with exclusive.exclusive(tmp_path):
        monkeypatch.setattr(exclusive, "WAIT_S", 0.3)
        with pytest.raises(Failure, match="nothing was changed"), exclusive.exclusive(tmp_path):
            pytest.fail("both hold the lock")
    assert capsys.readouterr().err.count("waiting for another") == 1


def test_started_program_does_not_keep_the_lock(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with exclusive.exclusive(tmp_path):
        program = subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0, close_fds=False)
    with program:
        assert program.stdin is not None
        assert program.stdout is not None
        program.stdin.write(b"x")
        assert program.stdout.read(1) == b"x"
        with exclusive.exclusive(tmp_path):
            assert capsys.readouterr().err == ""


def test_command_inside_the_unit_does_not_wait(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    with exclusive.exclusive(tmp_path):
        monkeypatch.setattr(systemd_unit, "is_inside", lambda: True)
        with exclusive.exclusive(tmp_path):
            assert capsys.readouterr().err == ""
