"""Discovers the path MTU to a neighbouring host: the largest UDP datagram that the userspace transport can send to it.

The search uses acknowledged probes, because networks may drop ICMP errors. The kernel's path MTU is only its upper
limit. Paths change, so the result is confirmed while the path carries large frames. Small frames fit any path, and
probes would cost much more than they do.

Containers remember an MTU for ten minutes, so they may only be told one that `is_settled`.

The module does no I/O and reads no clock. The caller sends a probe of the size that `tick` returns, and calls `acked`
when the neighbour acknowledges it. Sizes are bytes of UDP payload, and multiples of 8.

The search probes sizes from 544 bytes up to the MTU of the first link, and tries a larger one about every 30 s while it
carries large packets. It adapts to a reduced path MTU within 6 s of the first large packet.

Until a search has finished, such as after a restart or a key renewal, the sleeve fragments packets that do not fit,
because Linux would remember the MTU from an ICMP error for ten minutes.

A TCP packet that does not fit is resegmented. For one with the Don't Fragment bit, the sender receives an ICMP error,
up to 100 times per second. Other packets are fragmented, and reassembled at the next host.

Source: RFC 8899 (packetization layer path MTU discovery for datagrams); the search is binary, as in RFC 4821 §7.3.
"""

from datapath.sleeve.encoder import CAPACITY_MAX, CAPACITY_MIN

INTERVAL_MS = 150
"""Time between two probes of one size."""
TRIES_MAX = 5
"""Unacknowledged probes after which a size counts as too large. At 30 % packet loss, one size in thirty is given up
wrongly, which the last step of the search corrects."""
LAST_INTERVAL_MS, LAST_TRIES_MAX = 500, 8
"""The same two for the last step, which tests the next larger size. It outlasts a round trip of up to 4 s."""
CONFIRM_MS = 1_000
"""The interval between confirmations of the current size."""
SMALL_FRAMES_CONFIRM_MS = 60_000
"""The same while the path carries only small frames."""
CONFIRM_AGAIN_MS = 250
"""The interval after an unacknowledged confirmation probe."""
MISSES_MAX = 16
"""Unacknowledged confirmation probes after which the current size counts as too large."""
RAISE_MS = 30_000
"""Time after which a large frame causes a larger size to be tried again, because paths change."""


class PathMtu:
    """The search on one path."""

    def __init__(self, now_ms: int) -> None:
        self.size = CAPACITY_MIN
        """The largest size that has got through."""
        self.is_standby = False
        """Whether frames take another transport. The size is then confirmed only once they take this one."""
        self._limit = 0
        """The largest size that the kernel allows; 0 until it is known."""
        self._failed = CAPACITY_MIN + 8
        self._candidate: int | None = None
        self._tries = 0
        self._try_ms = now_ms
        self._raise_ms = now_ms
        self._must_confirm = False
        self._misses = 0
        self._confirm_ms = now_ms

    @property
    def due_ms(self) -> int | None:
        """When to call `tick` again; None while no probe is needed."""
        if self._candidate is None:
            return self._confirm_ms if self._is_confirming else None
        return min(self._try_ms, self._confirm_ms) if self._is_confirming else self._try_ms

    def is_settled(self, now_ms: int) -> bool:
        """Return whether no larger size gets through, according to the kernel or to a recent search."""
        is_recent = self.size < self._limit and now_ms < self._raise_ms
        return self._candidate is None and (self.size == self._limit or is_recent)

    def record_traffic(self, now_ms: int, *, has_large_frames: bool) -> None:
        """Record that frames have been sent to the neighbour."""
        if has_large_frames or now_ms - self._confirm_ms >= SMALL_FRAMES_CONFIRM_MS:
            self._must_confirm = True
        if has_large_frames and not self.is_standby and self._candidate is None and not self.is_settled(now_ms):
            self._search(self.size + 8, None, now_ms)

    def limit(self, room: int, now_ms: int) -> None:
        """Set the upper limit: `room` is the payload that fits into the kernel's path MTU."""
        limit = min(CAPACITY_MAX, max(CAPACITY_MIN, room & ~7))
        if limit == self._limit:
            return
        self._limit = limit
        self._set_size(min(self.size, limit), now_ms)
        self._search(limit + 8, limit, now_ms)

    def resume(self, now_ms: int) -> None:
        """Record that datagrams get through again after a break, so they did not fail because of their size."""
        self._misses = 0
        self._search(self._limit + 8, self._limit, now_ms)

    def tick(self, now_ms: int) -> int | None:
        """Return the size of a probe to send now, if any."""
        if self._is_confirming and now_ms >= self._confirm_ms:
            if self._misses < MISSES_MAX:
                self._must_confirm = False
                self._misses += 1
                self._confirm_ms = now_ms + (CONFIRM_MS if self._misses == 1 else CONFIRM_AGAIN_MS)
                return self.size
            failed = self.size
            self._set_size(CAPACITY_MIN, now_ms)
            self._search(failed, None, now_ms)
        return self._try_candidate(now_ms)

    def acked(self, size: int, now_ms: int) -> None:
        """Record that a probe of this size got through. Impossible sizes are ignored."""
        if size == self.size:
            self._misses = 0
        if size % 8 or not self.size < size <= self._limit:
            return
        self._set_size(size, now_ms)
        # On a slow path, sizes are given up before their acknowledgements arrive, so larger ones may fit as well.
        self._search(self._failed if size < self._failed else self._limit + 8, None, now_ms)

    @property
    def _is_confirming(self) -> bool:
        """Whether the current size is in doubt. One large frame keeps it so until a probe is acknowledged."""
        return (self._must_confirm or self._misses > 0) and self.size > CAPACITY_MIN and not self.is_standby

    def _set_size(self, size: int, now_ms: int) -> None:
        self.size, self._misses, self._confirm_ms = size, 0, now_ms + CONFIRM_MS

    def _try_candidate(self, now_ms: int) -> int | None:
        """Return the size of the search's next probe, if one is due."""
        if self._candidate is None or now_ms < self._try_ms:
            return None
        is_last = self._candidate == self.size + 8
        if self._tries < (LAST_TRIES_MAX if is_last else TRIES_MAX):
            self._tries += 1
            self._try_ms = now_ms + (LAST_INTERVAL_MS if is_last else INTERVAL_MS)
            return self._candidate
        if is_last:
            self._end_search(now_ms)
            return None
        self._search(self._candidate, None, now_ms)
        return self._try_candidate(now_ms)

    def _search(self, failed: int, first: int | None, now_ms: int) -> None:
        """Continue the search between `size`, which gets through, and `failed`, which does not.

        The next candidate is `first`, or the middle if that is None. The last one is always the next larger size.
        """
        if self.size >= self._limit:
            self._end_search(now_ms)
            return
        middle = (self.size + failed) // 2 & ~7
        self._failed = failed
        self._candidate = max(self.size + 8, middle if first is None else first)
        self._tries, self._try_ms = 0, now_ms

    def _end_search(self, now_ms: int) -> None:
        self._candidate, self._failed = None, self.size + 8
        self._raise_ms = now_ms + RAISE_MS
