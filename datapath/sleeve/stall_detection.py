"""Tells a silent process that is held up from one that hangs.

A process is held up while it waits for a processor, or inside the kernel: for a disk, or for the lock of all network
devices, which is taken for seconds while many containers end. Killing it would cost its tunnels, and its successor
would wait as well. Source: proc_pid_stat(5).
"""

from __future__ import annotations

import os
import select
import socket
from pathlib import Path

SPINNING_S = 2.0
"""A process that has used this much processor time without a word is in an endless loop."""
LOOKS_MAX, LOOK_MS = 40, 500
"""How long a new worker waits for one that is held up; less than the agent gives the new one to start."""


class Silence:
    """Watches a process from the moment when its answer is late."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        _, self._used_s = _state(pid)

    def is_held_up(self) -> bool:
        """Say whether the process would go on if the kernel let it."""
        state, used_s = _state(self._pid)
        return state in (b"D", b"R") and used_s - self._used_s < SPINNING_S


def wait_while_blocked(connection: socket.socket, pid: int) -> None:
    """Wait until a process has sent something, or is not held up any more."""
    silence, readable = Silence(pid), select.poll()
    readable.register(connection, select.POLLIN)
    for _ in range(LOOKS_MAX):
        if readable.poll(LOOK_MS) or not silence.is_held_up():
            return


def _state(pid: int) -> tuple[bytes, float]:
    """Return the letter of a process's state, empty if it cannot be seen, and its processor time in seconds."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return b"", 0.0
    return fields[0], (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
