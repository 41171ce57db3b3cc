"""Reads and fills the two eBPF maps of connection tracking, whose layouts are those of `bpf/conntrack.h`.

`flows` has an entry for every recent connection that the host translates (DNAT) or that a network policy applies to.
`established` has a copy of the open TCP connections among them. Both evict their least recently used entries, and may
be full in normal operation, so metrics and `weave doctor` count only the recently used ones.
"""

from __future__ import annotations

import itertools
import socket
import struct
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from datapath.bpf import syscall

FLOWS, ESTABLISHED = NAMES = ("flows", "established")
RECENT_SECONDS = 300
KEY = struct.Struct("<36xI")
"""`struct flow_key`, whose last field is the protocol."""
FLOW = struct.Struct("<IIIBB2x")
"""`struct flow`: `caller`, `seen`, `passed`, and the TCP state of each end."""
CALLER_AT, SEEN_AT, STATES_AT, FLOW_WORDS = 0, 1, 3, 4
"""Offsets in the four words of a flow. `caller` is 0 if there was no DNAT."""
NEW, OPEN = 0, 1
"""Values of `enum end_state`."""
SECONDS_SHIFT = 30
"""The programs divide nanoseconds by 2^30."""


@dataclass(frozen=True, slots=True)
class Usage:
    """The utilisation of a map."""

    count: int
    """The number of connections that were active in the last five minutes."""
    count_max: int
    """The capacity of the map."""


def now() -> int:
    """Return the time as the programs record it."""
    return time.clock_gettime_ns(time.CLOCK_MONOTONIC) >> SECONDS_SHIFT


def translated(maps: Mapping[str, int]) -> Usage:
    """Count the recent connections with DNAT, finished or not; this takes a few milliseconds. Raises: OSError."""
    return _usage(maps[FLOWS], CALLER_AT)


def established(maps: Mapping[str, int]) -> Usage:
    """Count the recently used open TCP connections. Raises: OSError.

    An entry from `protect_tcp_flows` has no state, and counts once both ends have sent again.
    """
    return _usage(maps[ESTABLISHED], STATES_AT)


def protect_tcp_flows(maps: Mapping[str, int]) -> None:
    """Copy the TCP connections that an agent before 0.13 has recorded to a new `established`. Raises: OSError.

    Idle connections look like finished ones, so all are copied. The oldest go first, and will be evicted first.
    """
    entries = [entry for entry in _entries(maps[FLOWS]) if KEY.unpack(entry[0]) == (socket.IPPROTO_TCP,)]
    entries.sort(key=lambda entry: FLOW.unpack(entry[1])[SEEN_AT])
    syscall.map_update_all(maps[ESTABLISHED], entries)


def _usage(map_fd: int, selector_at: int) -> Usage:
    """Count the recently used entries in which the word at `selector_at` is not 0."""
    since = now() - RECENT_SECONDS
    by_time: Counter[int] = Counter()
    for _, values in syscall.map_batches(map_fd, KEY.size, FLOW.size):
        words = memoryview(values).cast("I")
        by_time.update(itertools.compress(words[SEEN_AT::FLOW_WORDS], words[selector_at::FLOW_WORDS]))
    return Usage(sum(count for seen, count in by_time.items() if seen >= since), syscall.map_shape(map_fd)[3])


def _entries(map_fd: int) -> Iterator[tuple[bytes, bytes]]:
    for keys, flows in syscall.map_batches(map_fd, KEY.size, FLOW.size):
        yield from zip(_split(keys, KEY.size), _split(flows, FLOW.size), strict=True)


def _split(data: bytes, size: int) -> list[bytes]:
    return [data[at : at + size] for at in range(0, len(data), size)]
