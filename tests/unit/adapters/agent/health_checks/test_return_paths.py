"""Tests the schedule of the checks of return paths."""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

from adapters.agent.health_checks.checker import UNEXPECTED
from adapters.agent.health_checks.return_paths import ReturnPathChecker
from core.effects import EnsureReturnPaths
from core.services.health_checks import ReturnPath, ReturnPathResult
from tests.support.timeouts import TIMEOUT_S

TCP = ReturnPath("/run/netns/web", "web 1", "10.32.0.7/12", "02:00:00:00:00:01", "10.32.0.1")
UDP, OTHER = replace(TCP, udp_port=53), replace(TCP, netns="/run/netns/other")


class Harness:
    """A checker whose visits are recorded."""

    def __init__(self, pause_s: float) -> None:
        self.visits: list[tuple[ReturnPath, ...]] = []
        self.results: list[ReturnPathResult] = []
        self.why = ""
        self.may_finish = threading.Event()
        self.may_finish.set()
        self.checker = ReturnPathChecker(lambda event: self.results.extend(event.results), self._visit, pause_s)

    def ensure(self, *paths: ReturnPath) -> None:
        self.checker.ensure(EnsureReturnPaths(paths))

    async def after_visits(self, count: int) -> list[ReturnPathResult]:
        """Wait for further visits, and return what has been reported since the last call."""
        total = len(self.visits) + count
        while len(self.visits) < total:
            await asyncio.sleep(0.001)
        results, self.results = self.results, []
        return results

    def _visit(self, netns: str, paths: Sequence[ReturnPath]) -> list[ReturnPathResult]:
        self.visits.append(tuple(paths))
        self.may_finish.wait(TIMEOUT_S)
        if self.why == "crash" and netns == OTHER.netns:
            raise ValueError(netns)
        return [ReturnPathResult(path, self.why) for path in paths]


def run(scenario: Callable[[Harness], Awaitable[None]], pause_s: float = 0.001) -> None:
    async def main() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _loop, _context: None)
        harness = Harness(pause_s)
        task = asyncio.create_task(harness.checker.run())
        await asyncio.wait_for(scenario(harness), TIMEOUT_S)
        task.cancel()

    asyncio.run(main())


def test_container_is_visited_once_per_round_however_often_its_paths_change() -> None:
    async def scenario(harness: Harness) -> None:
        harness.ensure(OTHER, TCP, UDP)
        await harness.after_visits(2)
        for paths in ((TCP,), (), (TCP, UDP)):
            harness.ensure(*paths)
            await asyncio.sleep(0.01)
        assert harness.visits == [(OTHER,), (TCP, UDP)]

    run(scenario, pause_s=3_600)


def test_only_changes_and_new_paths_are_reported() -> None:
    async def scenario(harness: Harness) -> None:
        harness.ensure(TCP)
        assert await harness.after_visits(4) == [ReturnPathResult(TCP, "")]
        harness.why = "broken"
        assert await harness.after_visits(4) == [ReturnPathResult(TCP, "broken")]
        harness.ensure()
        harness.ensure(TCP)
        assert await harness.after_visits(4) == [ReturnPathResult(TCP, "broken")]

    run(scenario)


def test_unexpected_error_fails_the_paths_of_that_container_and_others_are_still_checked() -> None:
    async def scenario(harness: Harness) -> None:
        harness.why = "crash"
        harness.ensure(OTHER, TCP)
        assert await harness.after_visits(4) == [ReturnPathResult(OTHER, UNEXPECTED), ReturnPathResult(TCP, "crash")]

    run(scenario)


def test_result_of_a_path_that_was_dropped_during_its_visit_is_not_reported() -> None:
    async def scenario(harness: Harness) -> None:
        harness.may_finish.clear()
        harness.ensure(TCP, UDP)
        await harness.after_visits(1)
        harness.ensure(UDP)
        harness.may_finish.set()
        assert await harness.after_visits(2) == [ReturnPathResult(UDP, "")]

    run(scenario)
