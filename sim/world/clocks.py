"""The clocks of a simulated machine: a monotonic clock that drifts, and a wall clock with skew and steps.

All arithmetic is in integer microseconds of virtual time, so rounding does not depend on the platform.
"""

import random
from dataclasses import dataclass

from core.types import Instant

EPOCH_US = 1_700_000_000_000_000
"""The wall time at virtual time zero, in microseconds since 1970."""
DRIFT_MAX_PPM = 200
"""Ten times the drift of a typical crystal: a one-minute timer is off by 12 ms."""
SKEW_MAX_US = 3_600_000_000
"""Weave Net refused connections at a skew of 15 minutes. Even an hour must have no effect here."""


@dataclass(slots=True)
class Clock:
    """The clocks of one machine."""

    drift_ppm: int
    """Microseconds gained per second of virtual time; may be negative."""
    skew_us: int
    """How far the wall clock is ahead."""
    since_us: int = 0
    """The virtual time at which the drift last changed."""
    read_us: int = 0
    """The reading of the monotonic clock at that time."""
    is_stopped: bool = False
    """The machine is suspended, so the monotonic clock does not advance."""

    @staticmethod
    def drawn(entropy: random.Random) -> Clock:
        """Return a clock with random drift and skew."""
        drift_ppm = entropy.randint(-DRIFT_MAX_PPM, DRIFT_MAX_PPM)
        return Clock(drift_ppm, entropy.randint(-SKEW_MAX_US, SKEW_MAX_US))

    def at(self, now_us: int) -> Instant:
        """Read both clocks."""
        return Instant(self._mono_us(now_us) // 1000, (EPOCH_US + now_us + self.skew_us) // 1000)

    def when(self, due_ms: int, now_us: int) -> int:
        """Return the first virtual time, not before `now_us`, at which the monotonic clock reaches `due_ms`."""
        elapsed_us = -(-(due_ms * 1000 - self.read_us) * 1_000_000 // (1_000_000 + self.drift_ppm))
        return max(now_us, self.since_us + elapsed_us)

    def step(self, by_us: int) -> None:
        """Step the wall clock, as an operator or NTP would."""
        self.skew_us += by_us

    def drift(self, now_us: int, ppm: int) -> None:
        """Change the rate of the monotonic clock without a jump in its reading."""
        self.read_us, self.since_us = self._mono_us(now_us), now_us
        self.drift_ppm = ppm

    def set_stopped(self, now_us: int, is_stopped: bool) -> None:
        """Stop the monotonic clock, or let it continue from where it stopped."""
        if is_stopped != self.is_stopped:
            self.drift(now_us, self.drift_ppm)
            self.is_stopped = is_stopped

    def reboot(self, now_us: int) -> None:
        """Reset the monotonic clock to zero."""
        self.read_us, self.since_us = 0, now_us

    def _mono_us(self, now_us: int) -> int:
        if self.is_stopped:
            return self.read_us
        return self.read_us + (now_us - self.since_us) * (1_000_000 + self.drift_ppm) // 1_000_000
