"""Polling for a state that processes or the kernel reach asynchronously."""

import time
from collections.abc import Callable, Iterator

from tests.support.timeouts import TIMEOUT_S

POLL_INTERVAL_S, POLL_INTERVAL_MAX_S = 0.1, 1.0


def eventually(condition: Callable[[], object], what: str = "the condition", *, timeout_s: float = TIMEOUT_S) -> None:
    """Poll until `condition` returns a true value; `what` names it in the failure. Raises: AssertionError."""
    for _ in _attempts(timeout_s):
        if condition():
            return
    raise AssertionError(f"timed out after {timeout_s:g} s waiting for {what}")


def eventually_equal(read: Callable[[], object], expected: object, *, timeout_s: float = TIMEOUT_S) -> None:
    """Poll until `read` returns `expected`; the failure shows the last value. Raises: AssertionError."""
    for _ in _attempts(timeout_s):
        if (actual := read()) == expected:
            return
    raise AssertionError(f"timed out after {timeout_s:g} s: got {actual!r}, expected {expected!r}")


def eventually_contains(read: Callable[[], str], expected: str, *, timeout_s: float = TIMEOUT_S) -> str:
    """Poll until the text that `read` returns contains `expected`, and return that text. Raises: AssertionError."""
    for _ in _attempts(timeout_s):
        if expected in (actual := read()):
            return actual
    raise AssertionError(f"timed out after {timeout_s:g} s: {expected!r} is not in {actual!r}")


def _attempts(timeout_s: float) -> Iterator[None]:
    """Yield at once, and then after each pause until the time is up.

    The pauses grow, because most conditions start a process, which takes CPU time from what the test is waiting for.
    """
    start_s = time.monotonic()
    yield
    while (waited_s := time.monotonic() - start_s) < timeout_s:
        time.sleep(min(max(waited_s / 5, POLL_INTERVAL_S), POLL_INTERVAL_MAX_S))
        yield
