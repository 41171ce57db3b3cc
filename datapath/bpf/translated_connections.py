"""Counts the connections in the map `flows`, whose answers the programs lead back through this host's IP stack.

The driver calls `usage` with the map of its programs, for metrics. `weave doctor` runs without them, and finds the map
by the overlay port. The map is a cache: it fills up, and then the longest idle connection is forgotten. So only
connections that were used lately count.
"""

from __future__ import annotations

import itertools
import time
from collections import Counter
from dataclasses import dataclass

from datapath.bpf import syscall

NAME = "flows"
"""Of the map."""
RECENT_SECONDS = 300
KEY_SIZE, FLOW_SIZE = 40, 16
"""Bytes of `struct flow_key` and `struct flow`."""
CALLER_AT, SEEN_AT, FLOW_WORDS = 0, 1, 4
"""The fields `caller` and `seen` are the first of four words. Without a caller, the connection was not translated."""
SECONDS_SHIFT = 30
"""The programs divide nanoseconds by 2^30."""


@dataclass(frozen=True, slots=True)
class Usage:
    """How much of the map is in use."""

    count: int
    """Connections used in the last five minutes."""
    count_max: int
    """As many can be known at a time."""


def usage(map_fd: int) -> Usage:
    """Return how many connections are in use; takes some milliseconds. Raises: OSError."""
    since = (time.clock_gettime_ns(time.CLOCK_MONOTONIC) >> SECONDS_SHIFT) - RECENT_SECONDS
    by_time: Counter[int] = Counter()
    for values in syscall.map_values(map_fd, KEY_SIZE, FLOW_SIZE):
        words = memoryview(values).cast("I")
        by_time.update(itertools.compress(words[SEEN_AT::FLOW_WORDS], words[CALLER_AT::FLOW_WORDS]))
    return Usage(sum(count for seen, count in by_time.items() if seen >= since), syscall.map_shape(map_fd)[3])
