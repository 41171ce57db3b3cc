"""Forwards events from the sleeve process to the agent's state machine (`core/replica.py`), and logs its crashes.

The sleeve process carries frames in userspace and probes the paths to other hosts. Its events report that a path has
gone up or down.
"""

import asyncio
from collections.abc import Callable, Iterable
from typing import Protocol

from adapters.agent.part import AgentPart
from core.events import Event, KernelChanged
from core.kernel.scope import HOST_SCOPE
from core.log_level import LogLevel, WriteLog


class Sleeve(Protocol):
    """The agent's side of that process: `datapath/sleeve/process.py`."""

    is_final: bool
    """Whether to stop the process when the agent exits."""
    deaths: int
    """How often it has died."""
    problem: str
    """The cause of its last death; empty if unknown."""

    def fileno(self) -> int:
        """Return the descriptor that is readable when the process has sent a message."""

    def read(self) -> Iterable[Event]:
        """Return the events that it has sent."""


class SleeveWatch(AgentPart):
    """Reads the messages of the sleeve process."""

    def __init__(self, sleeve: Sleeve, report: Callable[[Event], None], log: WriteLog) -> None:
        self._sleeve = sleeve
        self._report = report
        self._log = log

    async def start(self) -> None:
        """Start reading messages."""
        asyncio.get_running_loop().add_reader(self._sleeve.fileno(), self._read)

    async def close(self, *, is_final: bool = False) -> None:
        """Stop reading. The datapath driver, which is closed later, disconnects from the process."""
        asyncio.get_running_loop().remove_reader(self._sleeve.fileno())
        self._sleeve.is_final = is_final

    def _read(self) -> None:
        deaths = self._sleeve.deaths
        for event in self._sleeve.read():
            self._report(event)
        if self._sleeve.deaths > deaths:
            why = self._sleeve.problem or "no reason given"
            self._log(LogLevel.WARNING, f"the sleeve process died and is being restarted: {why}")
            self._report(KernelChanged(HOST_SCOPE))
