"""Counts the active DNAT connections in the eBPF map `flows`, for metrics and `weave doctor`.

When the host applies DNAT to a connection between two containers, the eBPF programs record the connection in this map.
They then send its replies through the host's IP stack, which reverses the translation (`bpf/flows.h`). The map evicts
its least recently used entries and is often full in normal operation, so only recently active connections are counted.
"""

from __future__ import annotations

import itertools
import time
from collections import Counter
from dataclasses import dataclass

from datapath.bpf import syscall

NAME = "flows"
"""The name of the map."""
RECENT_SECONDS = 300
KEY_SIZE, FLOW_SIZE = 40, 16
"""The sizes of `struct flow_key` and `struct flow` in bytes."""
CALLER_AT, SEEN_AT, FLOW_WORDS = 0, 1, 4
"""The word offsets of `caller` and `seen` in the four words of a flow. `caller` is 0 if there was no DNAT."""
SECONDS_SHIFT = 30
"""The programs divide nanoseconds by 2^30."""


@dataclass(frozen=True, slots=True)
class Usage:
    """The utilisation of the map."""

    count: int
    """The number of connections that were active in the last five minutes."""
    count_max: int
    """The capacity of the map."""


def usage(map_fd: int) -> Usage:
    """Count the recently active connections; this takes a few milliseconds. Raises: OSError.

    `weave doctor` has no loaded programs, so it finds the map through the VXLAN device.
    """
    since = (time.clock_gettime_ns(time.CLOCK_MONOTONIC) >> SECONDS_SHIFT) - RECENT_SECONDS
    by_time: Counter[int] = Counter()
    for _, values in syscall.map_batches(map_fd, KEY_SIZE, FLOW_SIZE):
        words = memoryview(values).cast("I")
        by_time.update(itertools.compress(words[SEEN_AT::FLOW_WORDS], words[CALLER_AT::FLOW_WORDS]))
    return Usage(sum(count for seen, count in by_time.items() if seen >= since), syscall.map_shape(map_fd)[3])
