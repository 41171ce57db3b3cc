"""Starts, supervises and stops the processes of the Docker proxy and the Docker plugin.

The proxy and the plugin are separate processes, so that gigabytes of Docker API traffic do not slow down the agent. The
agent works without either process. Both processes keep running when the agent restarts, and the next agent adopts them
(`adapters/agent/children/handover.py`). While the agent is down, the plugin fails every request immediately, because an
unresponsive plugin would block Docker for a long time.

The agent's startup does not wait for these processes to become ready, which takes a while on a freshly booted host with
many containers. No connection is refused in the meantime, because the agent opens the listening sockets and holds them
open, as in socket activation.
"""

import asyncio
import contextlib
import socket
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from adapters.agent.children.handover import PersistentProcess, TakeoverError, stop_processes
from adapters.agent.children.supervisor import Supervisor
from adapters.agent.part import AgentPart, StartError
from adapters.shared.children.control_socket import ALARM, ALARM_SIZE_MAX
from adapters.shared.children.problem_lines import decode_problems
from adapters.shared.docker.plugin_listener import ListenError
from adapters.shared.docker.proxy import ProxyError
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.log_level import WriteLog

ORPHAN_TIMEOUT_S = 600.0
"""How long they keep running without an agent: longer than an upgrade, or an agent's startup on a busy host."""
FAILED_STARTS_MAX = 3
"""A process that has been started more often without becoming ready raises an alarm."""

Sockets = Mapping[str, socket.socket]
"""Listening sockets, by address."""


class DockerProcess(AgentPart):
    """The base class for the proxy and plugin processes."""

    kind_when_down = Problem.JOB_FAILING

    def __init__(self, process: PersistentProcess, name: str, log: WriteLog) -> None:
        self.name = name
        self._process = process
        self._sockets: Sockets = {}
        self._is_ready = asyncio.Event()
        self._problems: Sequence[ReportedProblem] = ()
        self._starts = 0
        """Since the process was last ready."""
        self._supervisor = Supervisor(process, name, log, connect=self._connect, follow=self._follow)

    def open_sockets(self, inherited: Sockets) -> Sockets:
        """Return the listening sockets; `inherited` holds those of a previous process. May block."""
        raise NotImplementedError

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield the problems that the process has sent, or that it does not start."""
        if self._starts > FAILED_STARTS_MAX:
            yield alarm(self.kind_when_down, f"{self.name} is down: its process fails to start", "see the agent's log")
        yield from (replace(problem, result=f"in {self.name}, {problem.result}") for problem in self._problems)

    async def start(self) -> None:
        """Open the listening sockets, and start the process. Raises: StartError."""
        try:
            self._sockets = await asyncio.to_thread(lambda: self.open_sockets(self._process.find_existing()))
        except (ProxyError, ListenError, TakeoverError) as error:
            raise StartError(str(error)) from error
        self._supervisor.start()

    async def ready(self) -> None:
        """Wait until the process serves clients."""
        await self._is_ready.wait()

    async def close(self, *, is_final: bool = False) -> None:
        """Disconnect from the process and, if `is_final`, stop it.

        A stopping plugin removes its Docker network, which calls back into the agent, so the agent's API must still be
        up.
        """
        await self._supervisor.close(is_final=is_final)
        for sock in self._sockets.values():
            sock.close()

    def _connect(self) -> socket.socket:
        self._starts += 1
        return self._process.connect(self._sockets)

    async def _follow(self, connection: socket.socket) -> str:
        connection.setblocking(False)
        partial = b""
        with contextlib.suppress(ConnectionError):
            while data := await asyncio.get_running_loop().sock_recv(connection, ALARM_SIZE_MAX):
                *lines, partial = (partial + data).split(b"\n")
                for line in lines:
                    await self._on_line(line)
        self._is_ready.clear()
        self._problems = ()
        return "its process died"

    async def _on_line(self, line: bytes) -> None:
        """Handle `ALARM` or `READY`, the only messages of such a process."""
        if line.startswith(ALARM):
            self._problems = decode_problems(line)
        else:
            await asyncio.to_thread(self._process.retire_predecessors)
            self._starts = 0
            self._is_ready.set()


class DisabledProcess(AgentPart):
    """Stands in for a disabled process, which a previous agent with other settings may have left running."""

    def __init__(self, kind: str, runtime: Path) -> None:
        self._kind = kind
        self._runtime = runtime

    async def start(self) -> None:
        """Stop any leftover process."""
        await asyncio.to_thread(stop_processes, self._runtime, (self._kind,))
