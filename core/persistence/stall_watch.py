"""Detects a disk that has stopped responding without an error, as network storage or a worn SD card may.

The age of a commit alone proves nothing: after a pause or a suspend, its confirmation may be the next event. So the
last seconds before the deadline are counted in timer ticks, which pass only while the agent runs.

A healthy disk costs no timer. The count starts at the first event that finds a commit late, and the mesh's heartbeat
provides an event at least every ten seconds.
"""

from core.context import Context
from core.types import Ticket

STALL_TIMER = "journal-stall"
STALLED_MS = 15_000
"""A commit that takes this long is an error. A busy disk takes a few seconds."""
TICK_MS = 1_000
TICKS_MIN = 5
"""However old a commit is, the agent must run for this many ticks without its confirmation."""
STALLED = f"the disk has not completed a write for {STALLED_MS // 1000} seconds; check the disk and the kernel log"


class StallWatch:
    """The ages of the commits in flight."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._submitted_ms: dict[Ticket, int] = {}
        """Oldest first."""
        self._late: Ticket | None = None
        """The commit for which the timer runs."""
        self._ticks = 0

    def submitted(self, ticket: Ticket) -> None:
        self._submitted_ms[ticket] = self._context.at.mono_ms

    def completed(self, ticket: Ticket) -> None:
        del self._submitted_ms[ticket]

    def watch(self) -> None:
        """Start the timer if the oldest commit is late. Call this after each event."""
        oldest = next(iter(self._submitted_ms), None)
        if oldest is None or oldest == self._late or self._context.journal_error:
            return
        if self._age_ms(oldest) >= TICK_MS:
            self._late, self._ticks = oldest, 0
            self._context.timer(STALL_TIMER, TICK_MS)

    def tick(self) -> bool:
        """Handle the timer, and return whether the disk has stalled."""
        if self._late is None or self._late not in self._submitted_ms:
            return False
        self._ticks += 1
        if self._ticks >= TICKS_MIN and self._age_ms(self._late) >= STALLED_MS:
            return True
        self._context.timer(STALL_TIMER, TICK_MS)
        return False

    def _age_ms(self, ticket: Ticket) -> int:
        return self._context.at.mono_ms - self._submitted_ms[ticket]
