"""Polls the host's underlay (its addresses and the MTU towards neighbours), and runs periodic host maintenance jobs.

Reading interfaces can block for seconds on a busy host, so all of it runs on worker threads.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor

from adapters.agent.part import AgentPart
from adapters.shared.options.settings import MTU_OVERHEAD
from core.events import Event, UnderlayChanged
from core.log_level import LogLevel, WriteLog
from core.mesh.underlay_and_mtu import ADDRESSES_MAX
from core.replica import Replica

STEP_S = 0.5
"""The interval at which the set of neighbours is checked; a change triggers a new read of the underlay."""
STEPS_MAX = 10
"""After this many intervals the underlay is read regardless, because routes and addresses can change."""

ReadUnderlay = Callable[[Iterable[str], str], tuple[tuple[str, ...], int]]
"""See `read_underlay` in `datapath/devices/routes.py`."""


class UnderlayWatch(AgentPart):
    """Reports this host's addresses, and the overlay MTU that the underlay allows, to the replica."""

    def __init__(self, replica: Replica, read: ReadUnderlay, report: Callable[[Event], None]) -> None:
        self._replica = replica
        self._read = read
        self._report = report

    async def run(self) -> None:
        """Report each change."""
        selection, previous = self._replica.mesh.transport_selection, None
        while True:
            links = selection.link_policies
            neighbours = [link.remote.host for link in links.values()]
            addresses, mtu = await asyncio.to_thread(self._read, neighbours, self._replica.config.bridge)
            event = UnderlayChanged(tuple(sorted(addresses[:ADDRESSES_MAX])), max(0, mtu - MTU_OVERHEAD))
            if event != previous:
                self._report(event)
            previous = event
            for _ in range(STEPS_MAX):
                await asyncio.sleep(STEP_S)
                if selection.link_policies is not links:
                    break


class PeriodicJob(AgentPart):
    """Runs a periodic job that returns a problem or an empty string. A problem is logged and raised as an alarm."""

    def __init__(self, job: Callable[[], str], pause_s: float, log: WriteLog) -> None:
        self._job = job
        self._pause_s = pause_s
        self._log = log
        self._problem = ""

    def alarm(self) -> str:
        """Return the job's latest result."""
        return self._problem

    async def run(self) -> None:
        """Run the job now, and then at each interval."""
        thread, stop = ThreadPoolExecutor(1, "periodic"), threading.Event()
        try:
            while True:
                previous = self._problem
                self._problem = await asyncio.wrap_future(thread.submit(self._repeat_until_change, stop))
                level = LogLevel.WARNING if self._problem else LogLevel.INFO
                self._log(level, self._problem or f"resolved: {previous}")
                await asyncio.sleep(self._pause_s)
        finally:
            stop.set()
            thread.shutdown(wait=False)

    def _repeat_until_change(self, stop: threading.Event) -> str:
        """Repeat the job until its result changes. Waking the event loop for each run would cost more than the job."""
        while (problem := self._job()) == self._problem and not stop.wait(self._pause_s):
            pass
        return problem
