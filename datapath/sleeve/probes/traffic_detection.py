"""Detects which peers this host is sending traffic to, so that only the paths in use get frequent liveness probes.

The process that sends the probes (`datapath.sleeve.worker`) does not see traffic that the kernel forwards over VXLAN.
It therefore calls `Usage.look` periodically, which reads the per-peer packet counters of the eBPF programs
(`counters.py`) and marks a path as in use if its counter has increased. A second counter shows whether there were large
frames, which need probes of the path MTU. If the counters cannot be read, all paths count as carrying large frames.
"""

from collections import deque
from collections.abc import Mapping
from typing import Protocol

from datapath.sleeve.neighbour import Neighbour
from datapath.sleeve.probes.counters import Counters, Sent

LOOK_MS = 500
"""Time between two checks. The failure of a path that was not in use before is noticed later by this time."""
NO_NEIGHBOURS_MS = 5_000
"""The same while there is no neighbour."""
STEADY_LOOKS, STEADY_MS = 3, 5_000
"""A neighbour that got frames at this many checks within this time counts as in use for as long again. After a single
frame, the path is only checked once."""
BROADCAST = 0
"""The short ID under which broadcast and multicast frames are counted, in one counter for all neighbours."""
BROADCASTS_MIN = 5
"""This many broadcasts between checks mark all paths as used. With fewer, such as ARP requests, fast probes would cost
more than the traffic that they protect."""


class Kernel(Protocol):
    """The kernel's counters, as `datapath.sleeve.probes.counters.Counters` reads them."""

    def sent(self, short_ids: tuple[int, ...]) -> list[Sent]:
        """Return the counters of each short ID. Raises: OSError."""


class Usage:
    """Marks each `Neighbour` as in use or idle."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._sent: dict[int, Sent] = {}
        self._used_ms: dict[int, deque[int]] = {}
        self._due_ms = 0

    def look(self, neighbours: Mapping[int, Neighbour], now_ms: int) -> int:
        """If a check is due, mark the neighbours to which frames were sent recently; return when the next one is due.

        `neighbours` are given by short ID.
        """
        if not neighbours:
            return now_ms + NO_NEIGHBOURS_MS
        if now_ms < self._due_ms:
            return self._due_ms
        # Align to the interval, so that probes sent after one check are due at another and need no extra wake-up.
        self._due_ms = now_ms - now_ms % LOOK_MS + LOOK_MS
        try:
            got_large_frames = self._read((BROADCAST, *neighbours), now_ms)
            are_all_used = self._is_used(BROADCAST, now_ms)
        except OSError:
            # Reading is not permitted here.
            self._sent, are_all_used, got_large_frames = {}, True, {BROADCAST}
        for number, neighbour in neighbours.items():
            neighbour.record_usage(
                now_ms,
                is_used=are_all_used or self._is_used(number, now_ms),
                has_large_frames=number in got_large_frames or BROADCAST in got_large_frames,
            )
        return self._due_ms

    def _read(self, short_ids: tuple[int, ...], now_ms: int) -> set[int]:
        """Record which short IDs got frames since the last check; return those that got large ones. Raises: OSError."""
        before, self._sent = self._sent, dict(zip(short_ids, self._kernel.sent(short_ids), strict=True))
        got_large_frames = set()
        for number, sent in self._sent.items():
            earlier = before.get(number, sent)
            if sent.packets - earlier.packets >= (BROADCASTS_MIN if number == BROADCAST else 1):
                self._used_ms.setdefault(number, deque(maxlen=STEADY_LOOKS)).append(now_ms)
            if sent.large_frames > earlier.large_frames:
                got_large_frames.add(number)
        return got_large_frames

    def _is_used(self, number: int, now_ms: int) -> bool:
        times_ms = self._used_ms.get(number)
        if not times_ms:
            return False
        is_consistent = len(times_ms) == STEADY_LOOKS and times_ms[-1] - times_ms[0] <= STEADY_MS
        return now_ms - times_ms[-1] < (STEADY_MS if is_consistent else LOOK_MS)


def usage_of(tap: str) -> Usage:
    """Return a `Usage` for this host's kernel; `tap` is the name of the TAP device."""
    return Usage(Counters(tap))
