"""Serves the control socket inside the Docker proxy and the Docker plugin, through which the agent supervises them.

Both are separate asyncio processes that keep running while the agent restarts. Each creates a `HelperService` at
startup, calls `begin` once it is serving clients, and shuts down when the event `leaving` is set. The protocol is in
`control_socket.py`.
"""

import asyncio
import contextlib
import socket
from collections.abc import Callable, Coroutine, Iterable, Mapping
from typing import Any

from adapters.shared.children.control_socket import (
    CHECK_S,
    END,
    LEAVE,
    LEAVING,
    READY,
    SERVE,
    SERVING,
    ControlSocket,
    Setup,
)
from adapters.shared.children.problem_lines import encode_problems
from adapters.shared.jobs import JobFailures
from core.health.diagnostic import ReportedProblem
from core.log_level import WriteLog


class HelperService:
    """The connection to the current agent, and the shutdown state that agents have requested."""

    def __init__(
        self,
        agent: socket.socket,
        setup: Setup,
        sockets: Callable[[], Mapping[str, socket.socket]],
        on_new_agent: Callable[[], None] = lambda: None,
        on_data: Callable[[bytes], None] = lambda _: None,
    ) -> None:
        """`agent` is the connection to the agent that started this process; `on_new_agent` is called for later ones.

        `sockets` returns the sockets on which clients connect, by name. `on_data` gets what the agent sends.

        Raises: OSError.
        """
        self._loop = asyncio.get_running_loop()
        self._control = ControlSocket(setup, sockets)
        self._on_new_agent = on_new_agent
        self._on_data = on_data
        self._agent: socket.socket | None = None
        self._failures: JobFailures | None = None
        self._own_problems: tuple[ReportedProblem, ...] = ()
        self.leaving = asyncio.Event()
        """Set when this process must stop accepting clients, drain its requests and exit."""
        self.ending = asyncio.Event()
        """Set when the host leaves the network. Then `leaving` is set, too."""
        self.is_abandoned = False
        """No agent has connected for a long time. Then `leaving` is set, too."""
        self._loop.add_reader(self._control.fileno(), self._read_control)
        self._next_check: asyncio.TimerHandle | None = None
        self._serve(agent)

    @property
    def has_successor(self) -> bool:
        """Return whether another process takes over the clients. Valid when `leaving` is set."""
        return not self.ending.is_set() and not self.is_abandoned

    def report_job_failures(self, log: WriteLog) -> None:
        """Log the failures of this process's jobs from now on, and send their alarms to the agent."""
        self._failures = JobFailures(log, self._send_problems)
        self._loop.set_exception_handler(self._failures.handle)

    def set_problems(self, problems: Iterable[ReportedProblem]) -> None:
        """Replace the problems that the agent lists for this process."""
        self._own_problems = tuple(problems)
        self._send_problems()

    def begin(self) -> None:
        """Report readiness to the agent, which then instructs the previous process to drain and exit."""
        self._control.state = SERVING
        self._report_ready()

    def close(self) -> None:
        """Remove the control socket, so that agents no longer discover this process."""
        self._loop.remove_reader(self._control.fileno())
        self._control.close()

    def _read_control(self) -> None:
        for command, connection in self._control.handle():
            if command == SERVE:
                self._serve(connection)
                self._report_ready()
                self._on_new_agent()
            elif command == LEAVE:
                self._leave()
            elif command == END:
                self.ending.set()
                self._leave()

    def _serve(self, agent: socket.socket) -> None:
        self._disconnect()
        agent.setblocking(False)
        self._agent = agent
        self._loop.add_reader(agent.fileno(), self._read_agent, agent)
        self._check_abandoned()

    def _report_ready(self) -> None:
        self._send(READY)
        if self._problems():
            self._send_problems()

    def _problems(self) -> tuple[ReportedProblem, ...]:
        return (*self._own_problems, *(() if self._failures is None else self._failures.problems()))

    def _send_problems(self) -> None:
        self._send(encode_problems(self._problems()))

    def _send(self, line: bytes) -> None:
        if self._agent is not None and self._control.state == SERVING:
            with contextlib.suppress(OSError):
                self._agent.send(line)

    def _read_agent(self, agent: socket.socket) -> None:
        with contextlib.suppress(BlockingIOError, ConnectionError):
            if data := agent.recv(65_536):
                self._on_data(data)
                return
        self._disconnect()
        self._next_check = self._loop.call_later(CHECK_S, self._check_abandoned)

    def _disconnect(self) -> None:
        if self._agent is not None:
            self._loop.remove_reader(self._agent.fileno())
            self._agent.close()
            self._agent = None

    def _leave(self) -> None:
        self._control.state = LEAVING
        self.leaving.set()

    def _check_abandoned(self) -> None:
        """Shut down if the process is abandoned. Called when an agent connects, and periodically while none is."""
        if self._next_check is not None:
            self._next_check.cancel()
        if self.leaving.is_set():
            return
        if self._control.is_abandoned(has_agent=self._agent is not None):
            self.is_abandoned = True
            self._leave()
        elif self._agent is None:
            self._next_check = self._loop.call_later(CHECK_S, self._check_abandoned)


async def first_of(*coroutines: Coroutine[Any, Any, object]) -> None:
    """Run coroutines until the first one finishes, then cancel the others. Propagates the first one's exception."""
    # Any: these are the types that a coroutine exchanges with asyncio. They do not matter here.
    tasks = [asyncio.ensure_future(coroutine) for coroutine in coroutines]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
    for task in done:
        task.result()
