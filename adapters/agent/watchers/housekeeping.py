"""Periodically rotates the agent's log, and detects attached containers whose network namespace no longer exists."""

import asyncio
from collections.abc import Callable

from adapters.agent.part import AgentPart
from adapters.shared.clock import until_tick_s
from adapters.shared.container_ids import with_short_ids
from adapters.shared.docker.sandbox import is_namespace_gone
from adapters.shared.log import MAINTENANCE_S, Log
from core.events import ContainerGone, Event
from core.log_level import LogLevel
from core.replica import Replica


class Housekeeping(AgentPart):
    """Runs the maintenance every `MAINTENANCE_S`; containers are also checked at startup."""

    job = "the check for containers that have exited"

    def __init__(self, replica: Replica, log: Log, report: Callable[[Event], None]) -> None:
        self._replica = replica
        self._log = log
        self._report = report

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            self._log.maintain()
            for container, netns in tuple(self._replica.attachments.namespaces()):
                if is_namespace_gone(netns):
                    text = f"detached {container}: its network namespace {netns} no longer exists"
                    self._log.write(LogLevel.INFO, with_short_ids(text))
                    self._report(ContainerGone(container))
            await asyncio.sleep(until_tick_s(MAINTENANCE_S))
