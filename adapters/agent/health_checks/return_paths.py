"""Schedules the checks that install and repair return paths (`core.services.return_paths`).

The agent's state machine requests them with `EnsureReturnPaths`, and changes are reported as `ReturnPathsChecked`. A
round visits each container once for all of its paths, one container at a time, and a pause follows it.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from adapters.agent.health_checks.checker import UNEXPECTED
from adapters.agent.part import AgentPart
from adapters.shared.jobs import report_failure
from core.effects import Effect, EnsureReturnPaths
from core.events import ReturnPathsChecked
from core.services.health_checks import ReturnPath, ReturnPathResult

PAUSE_S = 1.0
Visit = Callable[[str, Sequence[ReturnPath]], Sequence[ReturnPathResult]]
"""Checks and repairs the paths of one network namespace. It blocks."""


class ReturnPathChecker(AgentPart):
    """Runs the rounds. Used on the asyncio thread; the visits run on a worker thread."""

    job = "checking return paths"

    def __init__(self, report: Callable[[ReturnPathsChecked], None], visit: Visit, pause_s: float = PAUSE_S) -> None:
        self._report = report
        self._visit = visit
        self._pause_s = pause_s
        self._by_netns: dict[str, list[ReturnPath]] = {}
        self._reported: dict[ReturnPath, ReturnPathResult | None] = {}
        """The last result of each wanted path; None before its first check."""
        self._has_paths = asyncio.Event()

    def effects(self) -> Mapping[type[Effect], Callable[[Any], None]]:
        """Handle `EnsureReturnPaths`."""
        return {EnsureReturnPaths: self.ensure}

    def ensure(self, effect: EnsureReturnPaths) -> None:
        """Replace the set of paths."""
        self._reported = {path: self._reported.get(path) for path in effect.paths}
        self._by_netns = {}
        for path in effect.paths:
            self._by_netns.setdefault(path.netns, []).append(path)
        if effect.paths:
            self._has_paths.set()
        else:
            self._has_paths.clear()

    async def run(self) -> None:
        """Run rounds while there are paths."""
        while True:
            await self._has_paths.wait()
            for netns in tuple(self._by_netns):
                if paths := self._by_netns.get(netns):
                    self._report_changes(await self._results_of(netns, paths))
            await asyncio.sleep(self._pause_s)

    async def _results_of(self, netns: str, paths: Sequence[ReturnPath]) -> Sequence[ReturnPathResult]:
        try:
            return await asyncio.to_thread(self._visit, netns, paths)
        except Exception as error:
            # The other containers are still checked.
            report_failure(self.job, error, self._pause_s)
            return [ReturnPathResult(path, UNEXPECTED) for path in paths]

    def _report_changes(self, results: Sequence[ReturnPathResult]) -> None:
        """Report the results that have changed, unless their paths were dropped during the visit."""
        wanted = (result for result in results if result.path in self._reported)
        if changed := tuple(result for result in wanted if result != self._reported[result.path]):
            self._reported.update((result.path, result) for result in changed)
            self._report(ReturnPathsChecked(changed))
