"""Tests the PID file, the saved options, and how an agent is made to exit."""

import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.shared import agent_process
from adapters.shared.agent_process import PID, end, last_options, running_pid, write_options, write_pid
from tests.support.timeouts import UNIT_TIMEOUT_S


@pytest.fixture
def child() -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        yield process


def test_pid_file_of_an_earlier_process_with_the_same_pid_is_stale(tmp_path: Path) -> None:
    write_pid(tmp_path)
    assert running_pid(tmp_path) == os.getpid()
    (tmp_path / PID).write_text(f"{os.getpid()} 1\n")
    assert running_pid(tmp_path) is None


@pytest.mark.parametrize("content", [b"", b"12", b"1 2 3", b"\xff \xff", b"abc 1"])
def test_truncated_or_damaged_pid_file_names_no_process(tmp_path: Path, content: bytes) -> None:
    (tmp_path / PID).write_bytes(content)
    assert running_pid(tmp_path) is None


def test_process_that_has_exited_is_not_running_even_before_it_is_reaped(
    tmp_path: Path, child: subprocess.Popen[bytes]
) -> None:
    write_pid(tmp_path, pid=child.pid)
    assert running_pid(tmp_path) == child.pid
    child.kill()
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    assert running_pid(tmp_path) is None


def test_agent_that_is_replaced_gets_sigterm(child: subprocess.Popen[bytes]) -> None:
    end(child.pid, is_replaced=True)
    assert child.wait(UNIT_TIMEOUT_S) == -signal.SIGTERM


def test_agent_that_does_not_react_is_killed(child: subprocess.Popen[bytes], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(agent_process, "STOP_TIMEOUT_S", 0)
    child.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, child.pid, os.WSTOPPED)
    end(child.pid)
    assert child.wait(UNIT_TIMEOUT_S) == -signal.SIGKILL


@pytest.mark.parametrize("args", [[], ["--nickname", "a b\nc", "--ipalloc-range", ""]])
def test_options_keep_their_spaces_and_empty_values(tmp_path: Path, args: list[str]) -> None:
    write_options(tmp_path, args)
    assert last_options(tmp_path) == args
