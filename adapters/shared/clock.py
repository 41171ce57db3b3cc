"""Reads the monotonic clock and the wall clock together, and aligns periodic timers so that they share wake-ups."""

import time

from core.types import Instant


def now() -> Instant:
    """Return the time on the monotonic clock, which asyncio's timers use as well, and on the wall clock."""
    return Instant(time.monotonic_ns() // 1_000_000, time.time_ns() // 1_000_000)


def until_tick_s(interval_s: float) -> float:
    """Return the time until the monotonic clock reaches the next multiple of an interval.

    Waking an idle process costs more than most periodic checks. Checks that sleep for this time share one wake-up, also
    with the sleeve's heartbeat. Source: `round_jiffies` in Linux.
    """
    return interval_s - time.monotonic() % interval_s
