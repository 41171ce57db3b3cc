"""Detects a helper process that hangs. Such a process keeps its connection to the agent open, and its sockets too.

The process greets every client of its control socket from its event loop, in all versions. So a greeting proves that it
works, and needs no message of its own.
"""

import asyncio
import contextlib
import socket
from pathlib import Path

from adapters.shared.clock import until_tick_s
from adapters.shared.proc_stat import read_stat

PROBE_S = 10
"""The interval between probes."""
CHECK_S = 1.0
"""The interval between checks while a greeting is overdue. Counting them, and not the time, spares a process that was
frozen together with the agent."""
SILENT_CHECKS_MAX = 10
BLOCKED_CHECKS_MAX = 30
"""Further checks at which the process may be waiting for a CPU or a disk. Its replacement would wait as well."""


async def wait_for_hang(control_socket: Path, pid: int) -> None:
    """Return once a process has failed to greet."""
    while True:
        await asyncio.sleep(until_tick_s(PROBE_S))
        # An error proves no hang: the process may not listen yet, may have exited, or we may lack descriptors.
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
            connection.setblocking(False)
            connection.connect(str(control_socket))
            if not await _greets(connection, pid):
                return


async def _greets(connection: socket.socket, pid: int) -> bool:
    """The kernel closes the descriptors that come with a greeting, because they are not received. Raises: OSError."""
    silent = blocked = 0
    while silent < SILENT_CHECKS_MAX:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CHECK_S):
                await asyncio.get_running_loop().sock_recv(connection, 1)
            return True
        if blocked < BLOCKED_CHECKS_MAX and _is_blocked(pid):
            blocked += 1
        else:
            silent += 1
    return False


def _is_blocked(pid: int) -> bool:
    try:
        return read_stat(pid).state in ("D", "R")
    except OSError:
        # It is in a PID namespace that is not visible here.
        return False
