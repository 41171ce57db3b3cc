"""Per-key asyncio locks that serialise requests for the same object, so that a later one waits instead of failing."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field


@dataclass(slots=True)
class _CountedLock:
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    count: int = 0
    """The number of requests that hold or await the lock."""


class KeyedLocks:
    """One lock for each key that is in use."""

    def __init__(self) -> None:
        self._turns: dict[tuple[str, ...], _CountedLock] = {}

    def is_held(self, *key: str) -> bool:
        """Return whether a request holds the lock for a key."""
        return key in self._turns

    @asynccontextmanager
    async def at(self, *key: str) -> AsyncIterator[None]:
        """Hold the lock for a key within this context."""
        entry = self._turns.setdefault(key, _CountedLock())
        entry.count += 1
        try:
            async with entry.lock:
                yield
        finally:
            entry.count -= 1
            if not entry.count:
                del self._turns[key]
