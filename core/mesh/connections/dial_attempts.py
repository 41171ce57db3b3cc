"""Starts attempts to connect, and tracks their stages, so that a new attempt replaces only an unanswered SYN.

A `Dial` cancels the attempt to the same target that is in progress. That helps while TCP is backing off, but a name
lookup or a handshake over a slow line would never finish, and each cancelled handshake counts as a password guess.
"""

from core.context import Context
from core.effects import Dial
from core.events import DialFailed, DialProgressed, DialStage, LinkUp

DIALS_MAX = 32
"""The maximum number of concurrent dials to targets, and to members. Each may take 5 seconds and a DNS query."""
STABLE_MS = 30_000
"""A session that was up for this long does not count as a failure."""
WAIT_MAX_MS = 360_000
RECONNECT_WAIT_MS, RECONNECT_PEERS_MAX = 12_000, 8
"""The cap of the backoff for lost peers, and the number of them up to which it applies. With jitter, a dial that times
out and the first probes, traffic resumes within 35 seconds after a partition of any length."""


def reconnect_wait_ms(lost: int) -> int:
    """Return the longest interval between dials to each of this many lost peers, before jitter."""
    return min(max(RECONNECT_WAIT_MS, RECONNECT_WAIT_MS * lost // RECONNECT_PEERS_MAX), WAIT_MAX_MS)


class DialAttempts:
    """The attempts in progress, whichever component has started them."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._stages: dict[str, tuple[DialStage, int]] = {}
        """By target: the stage, and when it began on the monotonic clock."""

    def dial(self, target: str) -> None:
        """Dial a target. If an attempt must not be replaced, the caller gets the result of that one."""
        if target not in self._stages or self.unanswered_since_ms(target) is not None:
            self._stages[target] = DialStage.CONNECT, self._context.at.mono_ms
            self._context.emit(Dial(target))

    def unanswered_since_ms(self, target: str) -> int | None:
        """Return since when an attempt has been waiting for the response to a SYN; None if it is not."""
        stage, since_ms = self._stages.get(target, (None, None))
        return since_ms if stage is DialStage.CONNECT else None

    def progressed(self, event: DialProgressed) -> None:
        """Record a new stage. The connection for a second password is part of the handshake."""
        if event.target in self._stages and self._stages[event.target][0] is not DialStage.HANDSHAKE:
            self._stages[event.target] = event.stage, self._context.at.mono_ms

    def ended(self, event: DialFailed | LinkUp) -> None:
        """Record the result of an attempt."""
        if event.target is not None:
            self._stages.pop(event.target, None)
