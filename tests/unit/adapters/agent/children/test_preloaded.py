"""Tests that a process that was started early gets its options later, or is replaced if it has died."""

import os
import socket
import sys
from pathlib import Path

import pytest

from adapters.agent.children.preloaded import PreloadedProcess
from tests.support.timeouts import UNIT_TIMEOUT_S

ECHO = """
import os, sys
os.write(0, b"arguments " + " ".join(sys.argv[1:]).encode() if sys.argv[1:] else b"packet " + os.read(0, 99))
"""


def options_seen_by(process: PreloadedProcess) -> bytes:
    with process.spawn("-a", "b", kind=socket.SOCK_SEQPACKET) as connection:
        connection.settimeout(UNIT_TIMEOUT_S)
        reply = connection.recv(99)
    process.reap()
    return reply


def test_only_the_first_start_uses_the_waiting_process() -> None:
    process = PreloadedProcess((sys.executable, "-S", "-c", ECHO))
    process.preload()
    pid = process.pid
    process.preload()
    assert process.pid == pid
    assert options_seen_by(process) == b"packet -a\0b"
    assert options_seen_by(process) == b"arguments -a b"


def test_process_that_has_died_while_waiting_is_replaced() -> None:
    process = PreloadedProcess((sys.executable, "-S", "-c", ECHO))
    process.preload()
    process.kill()
    os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
    assert options_seen_by(process) == b"arguments -a b"


def test_failure_to_start_is_reported_only_when_the_process_is_needed(tmp_path: Path) -> None:
    process = PreloadedProcess((str(tmp_path / "missing"),))
    process.preload()
    with pytest.raises(FileNotFoundError):
        process.spawn()
