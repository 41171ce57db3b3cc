"""Runs a test in an event loop that records the failures of jobs."""

import asyncio
from collections.abc import Awaitable, Callable

from adapters.shared.jobs import JobFailures
from tests.support.timeouts import UNIT_TIMEOUT_S


def run(test: Callable[[JobFailures], Awaitable[None]]) -> list[str]:
    """Run a test and return the log."""
    log: list[str] = []

    async def main() -> None:
        failures = JobFailures(lambda level, text: log.append(f"{level} {text}"))
        asyncio.get_running_loop().set_exception_handler(failures.handle)
        async with asyncio.timeout(UNIT_TIMEOUT_S):
            await test(failures)

    asyncio.run(main())
    return log


async def until(condition: Callable[[], object]) -> None:
    while not condition():
        await asyncio.sleep(0.001)
