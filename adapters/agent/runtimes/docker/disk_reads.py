"""Reads from disks that may hang, such as a FUSE pool, so that each delays only its own reader.

Every read has a daemon thread of its own. The agent would wait for a thread of asyncio's pool when it exits.
"""

import asyncio
import contextlib
import threading
from collections.abc import Callable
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
        loop, result = asyncio.get_running_loop(), asyncio.Future[T]()
        threading.Thread(target=_run, args=(reader, loop, result), name="disk", daemon=True).start()
        await asyncio.wait([result], timeout=WAIT_S)
        if result.done():
            return result.result()
        self._blocked.add(path)
        result.add_done_callback(lambda _result: self._blocked.discard(path))
        return None


def _run[T](reader: Callable[[], T], loop: asyncio.AbstractEventLoop, result: asyncio.Future[T]) -> None:
    try:
        finish = partial(result.set_result, reader())
    except Exception as error:
        finish = partial(result.set_exception, error)
    # The loop is closed if the agent has stopped meanwhile.
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(finish)
