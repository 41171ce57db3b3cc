"""Decides which probes of the fast datapath must be as large as the largest frame.

Only such a probe detects an MTU black hole, but four of them a second cost 27 GB a month. Small frames do not need
them, so a small probe substitutes for a full-size one while nothing calls the path's MTU into doubt.

In doubt, all probes have full size until the neighbour echoes the number of one in its stamp. If they are lost, the
neighbour receives no probes at all, and detects that like any other failure. No timer is involved, so this works at any
round-trip time.

Only packets above 450 bytes, called large here, can exceed a path's MTU. `fastdp` probes are as large as the MTU in
these cases:

- After a large packet, until the neighbour confirms that such a probe has arrived.
- Once a minute on a path that carries only small packets, and every 20 s on an idle one.
- While `fastdp` is down, because only a full-size probe restores it. After 30 s, they stop unless small probes pass in
  both directions. An MTU black hole therefore keeps costing traffic.
"""

from collections import deque

IDLE_MS = 17_500
"""The longest time without a full-size probe on a path that neither end uses: every fourth probe has full size."""
SMALL_FRAMES_MS = 60_000
"""The same on a path that carries only small frames."""
AWAITED_MAX = 64
"""The number of probes whose echo is recognised, which is enough for a round trip of 8 s."""


class FullSizeCheck:
    """Whether full-size probes are known to reach one neighbour."""

    def __init__(self, now_ms: int) -> None:
        self._is_proved = False
        self._awaited: deque[int] = deque(maxlen=AWAITED_MAX)
        """The numbers of the full-size probes that were sent since the last doubt."""
        self._sent_ms = now_ms

    def is_due(self, now_ms: int, *, is_resting: bool) -> bool:
        """Return whether the next probe must have full size. On a resting path, one lost probe is noticed."""
        if is_resting:
            return now_ms - self._sent_ms >= IDLE_MS
        return not self._is_proved or now_ms - self._sent_ms >= SMALL_FRAMES_MS

    def doubt(self) -> None:
        """Require a new proof, because large frames have been sent or the path is down."""
        self._is_proved = False
        self._awaited.clear()

    def sent(self, number: int, now_ms: int) -> None:
        """Record that a full-size probe was sent, with this number in its stamp."""
        self._is_proved, self._sent_ms = False, now_ms
        self._awaited.append(number)

    def echoed(self, number: int) -> None:
        """Record the number of the last probe that the neighbour has received."""
        if number in self._awaited:
            self._is_proved = True
            self._awaited.clear()
