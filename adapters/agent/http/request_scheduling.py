"""Keeps expensive HTTP requests from starving the agent's event loop or each other.

`Shared` coalesces concurrent status requests into one computation, which takes 0.1 s with 100 hosts and 10,000
containers. By default, a request gets a status that was computed after it arrived. Under load, computations are
rate-limited by a pause proportional to the duration of the last one.

`BackgroundWork` runs long jobs on a worker thread, and shortens the GIL switch interval meanwhile, so that the event
loop stays responsive.
"""

from __future__ import annotations

import asyncio
import sys
import threading
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Generic, TypeVar

from core.views.status import Status

T = TypeVar("T")

REST = 3
"""The pause after a computation, as a multiple of its duration: computations take at most a quarter of the time."""
SWITCH_INTERVAL_S = 0.000_2
"""The GIL switch interval during background work. The event loop waits this long for the GIL after each system call.
With the default of 5 ms, a request, which makes about ten such calls, took 50 ms.
"""
_lock = threading.Lock()
_previous_intervals_s: list[float] = []
"""The switch interval that was in effect before each running job started."""


class Shared(Generic[T]):
    """Coalesces concurrent callers into one computation."""

    def __init__(
        self, make: Callable[[], Awaitable[T]], clock_s: Callable[[], float] = time.monotonic, *, reuse_s: float = 0.0
    ) -> None:
        """`make` computes the value; it never runs concurrently with itself. A value is reused for `reuse_s`."""
        self._reuse_s = reuse_s
        self._last: tuple[T, float] | None = None
        """The last value and when it expires, if values are reused."""
        self._make = make
        self._clock_s = clock_s
        self._pending: asyncio.Task[T] | None = None
        self._computing = asyncio.Lock()
        self._due_s = 0.0

    async def get(self) -> T:
        """Return a value whose computation started after this call, or a reused one. Raises what `make` raises."""
        if self._last is not None and self._clock_s() < self._last[1]:
            return self._last[0]
        if self._pending is None:
            self._pending = asyncio.create_task(self._read())
        # Cancelling this caller must not cancel the computation that others are awaiting.
        return await asyncio.shield(self._pending)

    async def _read(self) -> T:
        async with self._computing:
            await asyncio.sleep(max(0.0, self._due_s - self._clock_s()))
            # Later callers get a new computation, which reflects changes made during this one.
            self._pending = None
            begin_s = self._clock_s()
            try:
                value = await self._make()
            finally:
                end_s = self._clock_s()
                self._due_s = end_s + REST * (end_s - begin_s)
            if self._reuse_s:
                self._last = value, end_s + self._reuse_s
            return value


class Snapshot:
    """A status, with a cache of the output that was rendered from it."""

    def __init__(self, status: Status) -> None:
        self.status = status
        """The status at the time of the snapshot."""
        self._cache: dict[str, asyncio.Task[Any]] = {}  # the result type depends on the name

    async def once(self, name: str, make: Callable[[], Awaitable[T]]) -> T:
        """Return the result that is stored under a name; the first caller computes it."""
        task = self._cache.get(name)
        if task is None:
            task = self._cache[name] = asyncio.create_task(_awaited(make))
        result: T = await asyncio.shield(task)
        return result

    async def text(self, name: str, render: Callable[[Status], str]) -> str:
        """Return the status rendered as text, cached under `name`."""

        async def make() -> str:
            return render(self.status)

        return await self.once(name, make)


async def _awaited(make: Callable[[], Awaitable[T]]) -> T:
    return await make()


class Busy(Exception):
    """The work queue is full."""


class BackgroundWork:
    """One worker thread with a bounded queue."""

    def __init__(self, name: str, waiting_max: int) -> None:
        self._thread = ThreadPoolExecutor(1, name)
        self._waiting_max = waiting_max
        self._waiting = 0

    def close(self) -> None:
        """Cancel queued work; running work continues."""
        self._thread.shutdown(wait=False, cancel_futures=True)

    async def run(self, work: Callable[[], T]) -> T:
        """Run a function on the worker thread and return its result. Raises: Busy, and the function's exceptions."""
        if self._waiting >= self._waiting_max:
            raise Busy(f"too many pending requests (limit {self._waiting_max}); try again later")
        self._waiting += 1
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, _run_with_short_switch_interval, work)
        finally:
            self._waiting -= 1


def _run_with_short_switch_interval(work: Callable[[], T]) -> T:
    with _lock:
        _previous_intervals_s.append(sys.getswitchinterval())
        sys.setswitchinterval(SWITCH_INTERVAL_S)
    try:
        return work()
    finally:
        with _lock:
            # The first entry is the interval before any of this work began.
            first_s = _previous_intervals_s[0]
            _previous_intervals_s.pop()
            if not _previous_intervals_s:
                sys.setswitchinterval(first_s)
