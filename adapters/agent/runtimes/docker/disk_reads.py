"""Reads from disks that may hang, such as a FUSE pool, so that each delays only its own reader.

Reads run in daemon threads. The agent would wait for a thread of asyncio's pool when it exits.
"""

import asyncio
import contextlib
import itertools
import threading
from collections.abc import Callable, Iterable
from functools import partial

from core.ordered_set import OrderedSet

WAIT_S = 1.0
"""How long a dying disk may delay the start of a container."""
BLOCKED_MAX = 1024
"""The paths for which a thread may be waiting."""


class DiskReads:
    """The reads that have not returned in time."""

    def __init__(self) -> None:
        self._blocked: OrderedSet[str] = OrderedSet()

    async def read[T](self, path: str, reader: Callable[[], T]) -> T | None:
        """Return the result of a function that reads a path; None if it hangs, or an earlier one still does."""
        if path in self._blocked or len(self._blocked) >= BLOCKED_MAX:
            return None
        result = await _attempt(reader)
        if result.done():
            return result.result()
        self._blocked.add(path)
        result.add_done_callback(lambda _result: self._blocked.discard(path))
        return None

    async def read_all[T](self, paths: Iterable[str], reader: Callable[[str], T]) -> dict[str, T]:
        """Return the result for each path that does not hang. A thread costs more than a read, so they share one."""
        pending = [path for path in dict.fromkeys(paths) if path not in self._blocked]
        if not pending or len(self._blocked) >= BLOCKED_MAX:
            return {}
        shared: dict[str, T] = {}
        is_late = threading.Event()

        def read_in_turn() -> None:
            for path in itertools.takewhile(lambda _path: not is_late.is_set(), pending):
                shared[path] = reader(path)

        attempt = await _attempt(read_in_turn)
        if attempt.done():
            attempt.result()
            return shared
        is_late.set()
        results = dict(shared)
        rest = [path for path in pending if path not in results]
        apart = await asyncio.gather(*(self.read(path, partial(reader, path)) for path in rest))
        return results | {path: result for path, result in zip(rest, apart, strict=True) if result is not None}


async def _attempt[T](reader: Callable[[], T]) -> asyncio.Future[T]:
    """Return the future of a read once that is done, or late."""
    loop, result = asyncio.get_running_loop(), asyncio.Future[T]()
    threading.Thread(target=_run, args=(reader, loop, result), name="disk", daemon=True).start()
    await asyncio.wait([result], timeout=WAIT_S)
    return result


def _run[T](reader: Callable[[], T], loop: asyncio.AbstractEventLoop, result: asyncio.Future[T]) -> None:
    try:
        finish = partial(result.set_result, reader())
    except Exception as error:
        finish = partial(result.set_exception, error)
    # The loop is closed if the agent has stopped meanwhile.
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(finish)
