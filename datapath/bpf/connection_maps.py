"""Reads and fills the eBPF maps of connection tracking, whose layouts are those of `bpf/conntrack.h`.

`flows` has an entry for every recent connection that the host translates (DNAT) or that a network policy applies to.
`established` has a copy of the open TCP connections among them. Both evict their least recently used entries, and may
be full in normal operation, so metrics and `weave doctor` count only the recently used ones.
`datagrams` and `move_count` belong to `bpf/port_clash.h`.

When `flows` has evicted a UDP or SCTP entry, the client's next packet restores it; until then, the server's packets are
lost. `established` keeps a copy until both ends have sent a FIN, or one an RST. When it is full, roughly the connection
that has been idle longest loses its copy. A connection whose ends have vanished keeps its copy until that is evicted.
"""

import itertools
import operator
import struct
import time
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

from datapath.bpf import syscall

FLOWS, ESTABLISHED, DATAGRAMS, MOVE_COUNT = NAMES = ("flows", "established", "datagrams", "move_count")
FLOWS_PER_ENTRY = {ESTABLISHED: 1, DATAGRAMS: 4}
"""The capacity of `flows` divided by that of each of these maps."""
RECENT_SECONDS = 300
KEY = struct.Struct("<36xI")
"""`struct flow_key`, whose last field is the protocol."""
FLOW = struct.Struct("<IIIBB2x")
"""`struct flow`: `dnat_client`, `seen`, `verdict_stamp`, and the TCP state of each end. Other fields are 0."""
SEEN_AT, FLOW_WORDS = 1, 4
"""The offset of `seen` in the four words of a flow."""
CALLER_BYTE, STATE_BYTE = 0, 12
"""The offsets of `dnat_client`, which is 0 if there was no DNAT, and of `state_a`."""
SCOPE_BYTE = 37
"""The offset of the second byte of a key's protocol. It is 0 for a connection, and not for a move or for fragments."""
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
    return _usage(maps[FLOWS], CALLER_BYTE)


def established(maps: Mapping[str, int]) -> Usage:
    """Count the recently used open TCP connections. Raises: OSError."""
    return _usage(maps[ESTABLISHED], STATE_BYTE)


def moved_ports(maps: Mapping[str, int]) -> int:
    """Return how many connections have been given another source port since the map was created. Raises: OSError."""
    return int.from_bytes(syscall.map_lookup(maps[MOVE_COUNT], bytes(4), 8) or b"", "little")


def _usage(map_fd: int, selector_at: int) -> Usage:
    """Count the recently used connections in whose entry the byte at `selector_at` is not 0."""
    since = now() - RECENT_SECONDS
    by_time: Counter[int] = Counter()
    for keys, values in syscall.map_batches(map_fd, KEY.size, FLOW.size):
        is_connection = map(operator.not_, keys[SCOPE_BYTE :: KEY.size])
        is_counted = map(operator.mul, values[selector_at :: FLOW.size], is_connection, strict=True)
        by_time.update(itertools.compress(memoryview(values).cast("I")[SEEN_AT::FLOW_WORDS], is_counted))
    return Usage(sum(count for seen, count in by_time.items() if seen >= since), syscall.map_shape(map_fd)[3])
