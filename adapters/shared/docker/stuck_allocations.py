"""Makes a request for a container's IP address fail, instead of waiting forever, if only an operator can unblock it.

The agent keeps such a request pending, for example while no address is free. The Docker proxy and the Docker plugin use
this module to poll the agent for the reason, and to cancel the request with an error that explains it.
"""

import asyncio
import contextlib
from collections.abc import Collection, Coroutine
from typing import Any

from adapters.shared.agent_client import Agent, AgentError
from core.ipam.allocation.pending_reasons import STUCK, Obstacle

POLL_INTERVAL_S = 3.0
"""The interval between queries to the agent. Hosts that can grant an address do so within a second."""


class Stuck(AgentError):
    """No address can be allocated; the message explains why, and what to do."""


async def fail_if_stuck[T](
    agent: Agent, holder: str, work: Coroutine[Any, Any, T], obstacles: Collection[Obstacle] = STUCK
) -> T:
    """Return what `work` returns, unless one of the obstacles keeps `holder` waiting. Raises: Stuck, AgentError."""
    request = asyncio.ensure_future(work)
    diagnosis = asyncio.ensure_future(_why_stuck(agent, holder, obstacles))
    try:
        await asyncio.wait([request, diagnosis], return_when=asyncio.FIRST_COMPLETED)
        if request.done():
            return request.result()
        raise Stuck(0, diagnosis.result())
    finally:
        # The agent cancels a request when its connection closes.
        request.cancel()
        diagnosis.cancel()
        await asyncio.wait([request, diagnosis])


async def _why_stuck(agent: Agent, holder: str, obstacles: Collection[Obstacle]) -> str:
    """Return only when the agent reports one of the obstacles. A query that fails proves nothing, and is repeated."""
    while True:
        await asyncio.sleep(POLL_INTERVAL_S)
        with contextlib.suppress(AgentError):
            obstacle, why = await agent.why_waiting(holder)
            if obstacle in obstacles:
                alarms = await agent.alarms() if obstacle is Obstacle.DISAGREED else ()
                return ". ".join((why, *alarms))
