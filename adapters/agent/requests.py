"""Sends requests from the agent's asyncio tasks to its state machine (`core.replica`), and awaits the replies."""

import asyncio
from collections.abc import Callable, Mapping
from typing import Any

from adapters.agent.part import AgentPart
from core.effects import Answer, Effect, Ok, Refusal
from core.events import Command, CommandReceived, Event, RequestCancelled
from core.types import RequestId

WAITING_MAX = 2_048
"""The maximum number of pending requests."""


class Requests(AgentPart):
    """The table of pending requests."""

    def __init__(self, report: Callable[[Event], None]) -> None:
        """`report` passes an event to the replica."""
        self._report = report
        self._waiting: dict[RequestId, asyncio.Future[Ok | Refusal]] = {}
        self._last = 0

    def effects(self) -> Mapping[type[Effect], Callable[[Any], None]]:
        """Handle `Answer`."""
        return {Answer: self.answer}

    async def submit(self, make: Callable[[RequestId], Event]) -> Ok | Refusal:
        """Send the event that `make` builds for a new request ID, and await the reply. Cancellation is propagated."""
        if len(self._waiting) >= WAITING_MAX:
            return Refusal(
                f"too many pending requests (limit {WAITING_MAX}); run 'weave status ipam' to see what they are "
                "waiting for"
            )
        self._last += 1
        request = RequestId(self._last)
        future: asyncio.Future[Ok | Refusal] = asyncio.get_running_loop().create_future()
        self._waiting[request] = future
        self._report(make(request))
        try:
            return await future
        except asyncio.CancelledError:
            if self._waiting.pop(request, None) is not None:
                self._report(RequestCancelled(request))
            raise

    async def command(self, command: Command) -> Ok | Refusal:
        """Send a command to the replica and return its reply."""
        return await self.submit(lambda number: CommandReceived(number, command))

    def answer(self, effect: Answer) -> None:
        """Deliver a reply to the caller that awaits it."""
        future = self._waiting.pop(effect.request, None)
        if future is not None and not future.done():
            future.set_result(effect.reply)
