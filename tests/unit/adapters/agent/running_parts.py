"""Runs the background work of one component, and counts the timers that it sets."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from adapters.agent.part import AgentPart


@contextlib.asynccontextmanager
async def running(part: AgentPart) -> AsyncIterator[None]:
    task = asyncio.create_task(part.run())
    try:
        await asyncio.sleep(0)
        yield
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


def timers() -> int:
    """Return the number of timers of the event loop."""
    return sum(not timer.cancelled() for timer in vars(asyncio.get_running_loop())["_scheduled"])
