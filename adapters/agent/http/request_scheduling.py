"""Keeps expensive HTTP requests from starving the agent's event loop or each other.

`Shared` coalesces concurrent reads, such as snapshots, into one that starts after all of them were requested.
`ViewQueue` computes functions of a snapshot in turn. Both limit their rate by a pause proportional to the last cost.

`BackgroundWork` runs long jobs on a worker thread, and shortens the GIL switch interval meanwhile, so that the event
loop stays responsive.

Views wait in four queues: health, summaries (the status, metrics and the queries of container runtimes), bulk output
(the report, lists and explanations), and the map. The control socket has its own queues, without the limits for local
users.

A view shows every change that was acknowledged before its request.
"""

import asyncio
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Hashable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import cast

from core.views.snapshot import Snapshot

REST = 3
"""The pause after a computation, as a multiple of its duration: computations take at most a quarter of the time."""
VIEWS_MAX = 16
"""The number of different views that may wait in a limited queue. Requests for the same view count once."""
SWITCH_INTERVAL_S = 0.000_2
"""The GIL switch interval during background work. The event loop waits this long for the GIL after each system call.
With the default of 5 ms, a request, which makes about ten such calls, took 50 ms.
"""
_lock = threading.Lock()
_previous_intervals_s: list[float] = []
"""The switch interval that was in effect before each running job started."""


class Shared[T]:
    """Coalesces concurrent callers into one computation."""

    def __init__(self, make: Callable[[], Awaitable[T]]) -> None:
        """`make` computes the value; it never runs concurrently with itself."""
        self._make = make
        self._pending: asyncio.Task[T] | None = None
        self._computing = asyncio.Lock()
        self._due_s = 0.0

    async def get(self) -> T:
        """Return a value whose computation started after this call. Raises what `make` raises."""
        if self._pending is None:
            self._pending = asyncio.create_task(self._read())
        # Cancelling this caller must not cancel the computation that others are awaiting.
        return await asyncio.shield(self._pending)

    async def _read(self) -> T:
        async with self._computing:
            await asyncio.sleep(max(0.0, self._due_s - time.monotonic()))
            # Later callers get a new computation, which reflects changes made during this one.
            self._pending = None
            begin_s = time.monotonic()
            try:
                return await self._make()
            finally:
                end_s = time.monotonic()
                self._due_s = end_s + REST * (end_s - begin_s)


class Busy(Exception):
    """A queue is full. The listener responds with 503."""

    def __init__(self, limit: int) -> None:
        super().__init__(f"too many pending requests (limit {limit}); try again later")


@dataclass(slots=True)
class _WaitingView:
    compute: Callable[[Snapshot], object]
    task: asyncio.Task[object]
    callers: int = 0


class ViewQueue:
    """Computes views on one worker thread, in the order in which they were requested."""

    def __init__(self, name: str, snapshot: Callable[[], Awaitable[Snapshot]], *, is_limited: bool) -> None:
        """A limited queue refuses views beyond `VIEWS_MAX`, and pauses after each one.

        The length of any other is bounded by the connections of its listener.
        """
        self._snapshot = snapshot
        self._is_limited = is_limited
        self._worker = BackgroundWork(name, waiting_max=1)
        self._waiting: dict[Hashable, _WaitingView] = {}
        self._turn = asyncio.Lock()
        self._due_s = 0.0

    async def run[T](self, key: Hashable, compute: Callable[[Snapshot], T]) -> T:
        """Return a function of a snapshot that is taken after this call. Raises: Busy, and what `compute` raises.

        Callers that wait with the same key share the result of the last one's function, whose inputs are the newest.
        """
        if key not in self._waiting:
            if self._is_limited and len(self._waiting) >= VIEWS_MAX:
                raise Busy(VIEWS_MAX)
            self._waiting[key] = _WaitingView(compute, asyncio.create_task(self._compute(key)))
        view = self._waiting[key]
        view.compute = compute
        view.callers += 1
        try:
            return cast("T", await asyncio.shield(view.task))
        finally:
            view.callers -= 1
            if not view.callers and self._waiting.get(key) is view:
                # All clients have disconnected before its turn.
                self._waiting.pop(key).task.cancel()

    def close(self) -> None:
        """Cancel the views that are waiting."""
        for view in self._waiting.values():
            view.task.cancel()
        self._worker.close()

    async def _compute(self, key: Hashable) -> object:
        async with self._turn:
            await asyncio.sleep(max(0.0, self._due_s - time.monotonic()))
            # Later callers wait for a new snapshot.
            compute = self._waiting.pop(key).compute
            # The CPU time of the process includes the snapshot, and makes views yield to an agent that is busy.
            before_s = time.process_time()
            try:
                return await self._worker.run(partial(compute, await self._snapshot()))
            finally:
                if self._is_limited:
                    self._due_s = time.monotonic() + REST * (time.process_time() - before_s)


class BackgroundWork:
    """One worker thread with a bounded queue."""

    def __init__(self, name: str, waiting_max: int) -> None:
        self._thread = ThreadPoolExecutor(1, name)
        self._waiting_max = waiting_max
        self._waiting = 0

    def close(self) -> None:
        """Cancel queued work; running work continues."""
        self._thread.shutdown(wait=False, cancel_futures=True)

    async def run[T](self, work: Callable[[], T]) -> T:
        """Run a function on the worker thread and return its result. Raises: Busy, and the function's exceptions."""
        if self._waiting >= self._waiting_max:
            raise Busy(self._waiting_max)
        self._waiting += 1
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, _run_with_short_switch_interval, work)
        finally:
            self._waiting -= 1


def _run_with_short_switch_interval[T](work: Callable[[], T]) -> T:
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
