"""Reads the monotonic clock and the wall clock together."""

from __future__ import annotations

import time

from core.types import Instant


def now() -> Instant:
    """Return the time on the monotonic clock, which asyncio's timers use as well, and on the wall clock."""
    return Instant(time.monotonic_ns() // 1_000_000, time.time_ns() // 1_000_000)
