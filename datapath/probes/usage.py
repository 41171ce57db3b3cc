"""Finds out to which neighbours frames go, so that only the paths in use are watched closely.

The worker calls `Usage.look` from its loop, and `look` tells each `Neighbour` whether it is in use.

It reads the kernel's counter for each destination. If these cannot be read, every neighbour counts as in use. So does a
new one.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Protocol

from datapath.probes.counters import Counters
from datapath.sleeve.neighbour import Neighbour

LOOK_MS = 500
"""Time between two checks. The failure of a path that was not in use before is noticed later by this time."""
FIND_MS = 5_000
"""Time between two reads of all next hops…"""
FIND_EACH_MS = 5
"""…plus this time for each destination, which keeps the cost below one percent of a processor."""
STEADY_LOOKS, STEADY_MS = 3, 5_000
"""A neighbour that got frames at this many checks within this time counts as in use for as long again. After a single
frame, such as a broadcast, the path is only checked once."""


class Kernel(Protocol):
    """The kernel's counters, as `datapath.probes.counters.Counters` reads them."""

    def next_hops(self) -> dict[int, int]:
        """Return the next hop to each destination, as short ids. Raises: OSError."""

    def sent_to_each(self) -> dict[int, int]:
        """Return how many packets have gone to each destination, by short id. Raises: OSError."""


class Usage:
    """Tells neighbours whether frames go to them."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._next_hops: dict[int, int] | None = None
        self._used_as_next_hop: dict[int, None] = {}
        self._sent: dict[int, int] = {}
        self._used_ms: dict[int, deque[int]] = {}
        self._find_ms = 0
        self._due_ms = 0

    def look(self, neighbours: Mapping[int, Neighbour], now_ms: int) -> int:
        """Tell each neighbour whether frames have gone to it lately, if a check is due; return when the next one is.

        `neighbours` are given by short id.
        """
        if not neighbours:
            return now_ms + FIND_MS
        if now_ms < self._due_ms:
            return self._due_ms
        # Whole multiples: probes that were sent after one look are due at another, and cost no further wake-up.
        self._due_ms = now_ms - now_ms % LOOK_MS + LOOK_MS
        try:
            self._read(neighbours, now_ms)
        except OSError:
            # Reading is not permitted here.
            self._next_hops, self._used_as_next_hop, self._sent = None, {}, {}
        for number, neighbour in neighbours.items():
            # A working neighbour is at least its own next hop. One that is no next hop yet may just be starting, so it
            # counts as in use.
            neighbour.note_usage(now_ms, is_used=number not in self._used_as_next_hop or self._is_used(number, now_ms))
        return self._due_ms

    def _read(self, neighbours: Mapping[int, Neighbour], now_ms: int) -> None:
        """Note to whom frames have gone since the last look. Raises: OSError."""
        if now_ms >= self._find_ms:
            self._find_ms = now_ms + FIND_MS
            self._next_hops = self._kernel.next_hops()
            self._used_as_next_hop = dict.fromkeys(self._next_hops.values())
            self._find_ms += FIND_EACH_MS * len(self._next_hops)
        if self._next_hops is None:
            return
        before, self._sent = self._sent, self._kernel.sent_to_each()
        for destination, count in self._sent.items():
            if count != before.get(destination, count):
                times_ms = self._used_ms.setdefault(self._next_hops[destination], deque(maxlen=STEADY_LOOKS))
                if not times_ms or times_ms[-1] != now_ms:
                    times_ms.append(now_ms)

    def _is_used(self, number: int, now_ms: int) -> bool:
        times_ms = self._used_ms.get(number)
        if not times_ms:
            return False
        is_consistent = len(times_ms) == STEADY_LOOKS and times_ms[-1] - times_ms[0] <= STEADY_MS
        return now_ms - times_ms[-1] < (STEADY_MS if is_consistent else LOOK_MS)


def usage_of(tap: str) -> Usage:
    """Return a `Usage` for this host's kernel; `tap` is the name of the TAP device."""
    return Usage(Counters(tap))
