"""Discovers the path MTU to a neighbouring host: the largest UDP datagram that the userspace transport can send to it.

The search uses acknowledged probes, because networks may drop ICMP errors. The kernel's path MTU is only its upper
limit. Paths change, so the result is confirmed periodically while the path carries traffic.

The module does no I/O and reads no clock. The caller sends a probe of the size that `tick` returns, and calls `acked`
when the neighbour acknowledges it. Sizes are bytes of UDP payload, and multiples of 8.

Source: RFC 8899 (packetization layer path MTU discovery for datagrams); the search is binary, as in RFC 4821 §7.3.
"""

from __future__ import annotations

from datapath.sleeve.encoder import CAPACITY_MAX, CAPACITY_MIN

INTERVAL_MS = 150
"""Time between two probes of one size."""
TRIES_MAX = 5
"""Unacknowledged probes after which a size counts as too large. At 30 % packet loss, one size in thirty is given up
wrongly, until the next search."""
CONFIRM_MS = 1_000
"""The interval between confirmations of the current size."""
CONFIRM_AGAIN_MS = 250
"""The same after an unacknowledged confirmation probe."""
MISSES_MAX = 16
"""Unacknowledged confirmation probes after which the current size counts as too large."""
RAISE_MS = 30_000
"""Time until larger sizes are tried again, because paths change."""


class PathMtu:
    """The search on one path."""

    def __init__(self, now_ms: int) -> None:
        self.size = CAPACITY_MIN
        """The largest size that has got through."""
        self._limit = CAPACITY_MIN
        self._failed = CAPACITY_MIN + 8
        self._candidate: int | None = None
        self._tries = 0
        self._misses = 0
        self._due_ms = now_ms
        self._raise_ms = now_ms
        self._is_resting = False

    @property
    def due_ms(self) -> int | None:
        """When to call `tick` again; None while no probe is needed."""
        return None if self._is_resting and self._candidate is None else self._due_ms

    def rest(self, now_ms: int, *, is_resting: bool) -> None:
        """Set whether the path is unused, so that the size in use need not be checked."""
        if self._is_resting and not is_resting and self._candidate is None:
            self._misses, self._due_ms = 0, now_ms
        self._is_resting = is_resting

    def limit(self, room: int, now_ms: int) -> None:
        """Set the upper limit: `room` is the payload that fits into the kernel's path MTU."""
        limit = min(CAPACITY_MAX, max(CAPACITY_MIN, room & ~7))
        if limit == self._limit:
            return
        self._limit = limit
        self.size = min(self.size, limit)
        self._search(limit + 8, limit, now_ms)

    def resume(self, now_ms: int) -> None:
        """Record that datagrams get through again after a break, so they did not fail because of their size."""
        self._misses = 0
        if self.size < self._limit:
            self._search(self._limit + 8, self._limit, now_ms)

    def tick(self, now_ms: int) -> int | None:
        """Return the size of a probe to send now, if any."""
        if self.due_ms is None or now_ms < self._due_ms:
            return None
        if self._candidate is not None and self._tries >= TRIES_MAX:
            self._search(self._candidate, None, now_ms)
        if self._candidate is not None:
            self._tries += 1
            self._due_ms = now_ms + INTERVAL_MS
            return self._candidate
        if now_ms >= self._raise_ms and self.size < self._limit:
            self._search(self._limit + 8, self._limit, now_ms)
            return self.tick(now_ms)
        if self.size == CAPACITY_MIN:
            self._due_ms = now_ms + CONFIRM_MS
            return None
        if self._misses >= MISSES_MAX:
            failed, self.size = self.size, CAPACITY_MIN
            self._search(failed, None, now_ms)
            return self.tick(now_ms)
        self._misses += 1
        self._due_ms = now_ms + (CONFIRM_MS if self._misses == 1 else CONFIRM_AGAIN_MS)
        return self.size

    def acked(self, size: int, now_ms: int) -> None:
        """Record that a probe of this size got through. Impossible sizes are ignored."""
        if size == self.size:
            self._misses = 0
        if size % 8 or not self.size < size <= self._limit:
            return
        self.size, self._misses = size, 0
        self._search(max(self._failed, size + 8), None, now_ms)

    def _search(self, failed: int, first: int | None, now_ms: int) -> None:
        """Continue the search between `size`, which gets through, and `failed`, which does not.

        The next candidate is `first`, or the middle if that is None.
        """
        self._failed = failed
        middle = (self.size + failed) // 2 & ~7
        candidate = middle if first is None else first
        self._tries = 0
        self._due_ms = now_ms
        if candidate > self.size:
            self._candidate = candidate
            return
        self._candidate = None
        self._misses = 0
        self._due_ms = now_ms + CONFIRM_MS
        self._raise_ms = now_ms + RAISE_MS
