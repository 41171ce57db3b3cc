"""Delays the return of a container whose health check flaps, so that it cannot flood the gossip.

A failure is always published at once, and so are the first recoveries. After that, a container must stay healthy for a
hold-down time, which doubles with each failure. Source: route flap damping, RFC 2439.
"""

from dataclasses import dataclass

from core.containers.description import PAUSED, READY, STOPPED, UNHEALTHY

FREE_FAILURES = 2
"""Failures in a row after which a container returns without a delay."""
HOLD_FIRST_MS, HOLD_MAX_MS = 2_000, 32_000
"""The limits of the hold-down. A check that keeps flapping causes at most two updates per `HOLD_MAX_MS`."""
FORGET_MS = 120_000
"""A container that was healthy for this long starts afresh."""


@dataclass(slots=True)
class FlapDamping:
    """The recent health of one container."""

    state: str = STOPPED
    """The state to publish."""
    _reported: str = STOPPED
    _failures: int = 0
    _healthy_since_ms: int = 0

    def report(self, state: str, now_ms: int) -> int | None:
        """Record the state that Docker reports. If a hold-down begins, return its length in milliseconds."""
        before, self._reported = self._reported, state
        if state == before:
            return None
        if state == READY:
            self._healthy_since_ms = now_ms
            if self._failures > FREE_FAILURES:
                return min(HOLD_FIRST_MS << min(self._failures - FREE_FAILURES - 1, 16), HOLD_MAX_MS)
        elif state not in (UNHEALTHY, PAUSED):
            self._failures = 0
        elif before == READY:
            self._failures = 1 if now_ms - self._healthy_since_ms >= FORGET_MS else self._failures + 1
        self.state = state
        return None

    def hold_ended(self) -> None:
        """Publish the reported state."""
        self.state = self._reported
