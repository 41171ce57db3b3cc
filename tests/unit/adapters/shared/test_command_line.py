"""Tests the exit statuses, the messages and the umask that all commands share."""

import errno
import io
import os
import sys
from collections.abc import Callable

import pytest

from adapters.shared.command_line import protect_files, run_program, warn


def raising(error: BaseException) -> Callable[[], int]:
    def action() -> int:
        raise error

    return action


def test_ctrl_c_exits_with_130_but_other_errors_are_not_hidden(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("stdout", "stderr"):
        monkeypatch.setattr(sys, name, io.StringIO())
    assert run_program(raising(KeyboardInterrupt())) == 130
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    with pytest.raises(PermissionError):
        run_program(raising(OSError(errno.EACCES, "denied")))


def test_a_forgotten_sudo_gets_one_line(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert run_program(raising(OSError(errno.EACCES, "denied", "/var/lib/weave/journal.db"))) == 1
    assert capsys.readouterr() == ("", "weave must be run as 'root': /var/lib/weave/journal.db is for root only\n")


def test_output_is_utf_8_in_any_locale(monkeypatch: pytest.MonkeyPatch) -> None:
    output = io.BytesIO()
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(output, encoding="ascii", newline="\r\n"))
    monkeypatch.setattr(sys, "stderr", io.StringIO())
    assert run_program(lambda: print("Zürich") or 3) == 3
    assert output.getvalue() == "Zürich\n".encode()


def test_warning_keeps_its_layout_but_no_escape_sequence_and_an_empty_one_is_omitted(
    capsys: pytest.CaptureFixture[str],
) -> None:
    warn("")
    warn("a\tb\n\x1b[2J\r")
    assert capsys.readouterr() == ("", "WARNING: a\tb\n?[2J?\n")


@pytest.mark.parametrize(("before", "after"), [(0o000, 0o022), (0o077, 0o077)])
def test_umask_is_tightened_but_never_loosened(before: int, after: int) -> None:
    original = os.umask(before)
    protect_files()
    assert os.umask(original) == after
