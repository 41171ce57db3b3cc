"""Polling for a state that processes or the kernel reach asynchronously."""

from __future__ import annotations

import time
from collections.abc import Callable

from tests.support.timeouts import TIMEOUT_S

POLL_INTERVAL_S = 0.1


def eventually(condition: Callable[[], object], what: str = "the condition", *, timeout_s: float = TIMEOUT_S) -> None:
    """Poll until `condition` returns a true value; `what` names it in the failure. Raises: AssertionError."""
    deadline = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < deadline, f"timed out after {timeout_s:g} s waiting for {what}"
        time.sleep(POLL_INTERVAL_S)


def eventually_equal(read: Callable[[], object], expected: object, *, timeout_s: float = TIMEOUT_S) -> None:
    """Poll until `read` returns `expected`; the failure shows the last value. Raises: AssertionError."""
    deadline = time.monotonic() + timeout_s
    while (actual := read()) != expected:
        assert time.monotonic() < deadline, f"timed out after {timeout_s:g} s: got {actual!r}, expected {expected!r}"
        time.sleep(POLL_INTERVAL_S)


def eventually_contains(read: Callable[[], str], expected: str, *, timeout_s: float = TIMEOUT_S) -> str:
    """Poll until the text that `read` returns contains `expected`, and return that text. Raises: AssertionError."""
    deadline = time.monotonic() + timeout_s
    while expected not in (actual := read()):
        assert time.monotonic() < deadline, f"timed out after {timeout_s:g} s: {expected!r} is not in {actual!r}"
        time.sleep(POLL_INTERVAL_S)
    return actual
