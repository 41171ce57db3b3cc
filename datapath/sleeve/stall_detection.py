"""Decides whether an unresponsive sleeve process (the userspace transport) is only blocked, or has hung.

A hung process must be killed. A blocked one is waiting for a CPU, for disk I/O, or for the RTNL lock, which can be held
for seconds while many containers exit. Killing a blocked process would lose its tunnels, and its replacement would
block as well.

Source: proc_pid_stat(5).
"""

import os
import select
import socket
from pathlib import Path

SPINNING_S = 2.0
"""A process that has used this much CPU time without responding is assumed to be in an infinite loop."""
POLLS_MAX, POLL_MS = 40, 500
"""How long a new worker waits for a blocked one. This is less than the agent's timeout for the new worker to start."""


class Silence:
    """Watches a process from the moment that its response is overdue."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        _, self._used_s = _state(pid)

    def is_held_up(self) -> bool:
        """Return whether the process is waiting for a CPU or in the kernel, rather than hung."""
        state, used_s = _state(self._pid)
        return state in (b"D", b"R") and used_s - self._used_s < SPINNING_S


def wait_while_blocked(connection: socket.socket, pid: int) -> None:
    """Wait until a process has sent something or is no longer blocked."""
    silence, readable = Silence(pid), select.poll()
    readable.register(connection, select.POLLIN)
    for _ in range(POLLS_MAX):
        if readable.poll(POLL_MS) or not silence.is_held_up():
            return


def _state(pid: int) -> tuple[bytes, float]:
    """Return a process's state letter, empty if it is unreadable, and its CPU time in seconds."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return b"", 0.0
    return fields[0], (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
