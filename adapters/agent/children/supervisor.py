"""Supervises a helper process: starts or adopts it, and restarts it whenever it exits or hangs.

It is used for the DNS server (`adapters/agent/dns/process.py`), the Docker proxy and the Docker plugin
(`docker_process.py`). Each connects to its process through `handover.py`, which adopts the process of a previous agent
if there is one.
"""

import asyncio
import contextlib
import socket
import time
from collections.abc import Awaitable, Callable

from adapters.agent.children.handover import PersistentProcess
from adapters.agent.children.hang_detection import wait_for_hang
from adapters.shared.jobs import keep_running
from core.log_level import LogLevel, WriteLog

RESTART_S = 1.0
"""The restart delay for a process that ran for less than this time, so that a crash loop does not keep the host busy.
"""

Connect = Callable[[], socket.socket]
"""Returns the connection to the process of an earlier agent, or to a new one. It may block. Raises: OSError."""
Follow = Callable[[socket.socket], Awaitable[str]]
"""Communicates with a process until it exits, and returns a description of what happened."""


class Supervisor:
    """The supervisor of one process."""

    def __init__(
        self, process: PersistentProcess, name: str, log: WriteLog, *, connect: Connect, follow: Follow
    ) -> None:
        """`name` appears in log messages; `log` writes a message, given its level and text."""
        self._process = process
        self._name = name
        self._log = log
        self._connect = connect
        self._follow = follow
        self._running: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Adopt the process of a previous agent, or start one. Returns immediately."""
        self._running = asyncio.create_task(keep_running(f"supervising {self._name}", self._run))

    async def close(self, *, is_final: bool) -> None:
        """Disconnect from the process. If `is_final`, the host is leaving the network, so also stop the process."""
        if self._running is not None:
            self._running.cancel()
            await asyncio.wait([self._running])
            if is_final:
                await asyncio.to_thread(self._process.end)

    async def _run(self) -> None:
        while True:
            started_s = time.monotonic()
            try:
                with await asyncio.to_thread(self._connect) as connection:
                    reason_text = await self._follow_until_hang(connection)
                status = await asyncio.to_thread(self._process.reap)
            except (OSError, RuntimeError) as error:
                # At the host's process limit, creating a thread also fails, with a RuntimeError.
                reason = error.strerror if isinstance(error, OSError) else error
                self._log(LogLevel.ERROR, f"{self._name}: cannot start the process: {reason}")
            else:
                text = f"{reason_text} (status {status})" if status is not None else reason_text
                self._log(LogLevel.WARNING, f"{self._name}: {text}; restarting it")
            if time.monotonic() - started_s < RESTART_S:
                await asyncio.sleep(RESTART_S)

    async def _follow_until_hang(self, connection: socket.socket) -> str:
        watchdog = asyncio.create_task(self._kill_when_hung(connection))
        try:
            reason_text = await self._follow(connection)
            return "its process stopped responding" if watchdog.done() else reason_text
        finally:
            watchdog.cancel()

    async def _kill_when_hung(self, connection: socket.socket) -> None:
        await wait_for_hang(self._process.control_socket, self._process.pid or 0)
        self._process.kill()
        # A process in uninterruptible sleep survives SIGKILL, and keeps the connection open.
        with contextlib.suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)
