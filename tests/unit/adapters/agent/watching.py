"""Collects the events that a part of the agent reports, and waits for them."""

import asyncio
from collections.abc import Callable

from core.events import Event
from tests.support.timeouts import UNIT_TIMEOUT_S


class Watcher:
    """Collects events in the order in which they are reported."""

    def __init__(self) -> None:
        self.events: list[Event] = []
        self._changed = asyncio.Event()

    def report(self, event: Event) -> None:
        """Record an event."""
        self.events.append(event)
        self._changed.set()

    def all[Kind](self, kind: type[Kind]) -> list[Kind]:
        """Return the events of one type."""
        return [event for event in self.events if isinstance(event, kind)]

    async def next[Kind](self, kind: type[Kind], count: int = 1) -> Kind:
        """Wait until there are `count` events of a type, and return the last of those."""
        await self.until(lambda: len(self.all(kind)) >= count)
        return self.all(kind)[count - 1]

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait until a condition holds; it is checked after every event."""
        async with asyncio.timeout(UNIT_TIMEOUT_S):
            while not condition():
                self._changed.clear()
                await self._changed.wait()
