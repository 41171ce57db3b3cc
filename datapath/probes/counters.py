"""Reads how many packets the kernel has sent to each destination.

`usage` calls this twice a second, so requests and buffers are prepared in advance. The counters are in an eBPF map and
cover all transports. The maps are opened once, for reading, while the worker is still root: an agent that loads other
programs starts another worker. Netlink is not used after that, because it waits for the lock of all network devices.
Source: linux/bpf.h.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import socket
import struct
from collections.abc import Iterator

from datapath.bpf import syscall, tc_filters

NEXT_HOPS, TRAFFIC = "hops", "stats"
"""Names of the maps."""
DESTINATIONS_MAX = 4_096
"""As many as there are short ids. This also ends an iteration that starts again because the map changes meanwhile."""
READ_ALL_MAX = 128
"""Of more destinations, only neighbours are read: a thousand would take 2 % of a processor. In such a network a busy
destination becomes a neighbour, by a direct path."""
_NEXT_HOP = struct.Struct("<IHH")
"""`struct neighbour`: address, short id, transport."""
_TRAFFIC_WORDS = 4
"""Fields of `struct traffic`, 8 bytes each. The map has one struct for each processor; its first field counts packets
sent."""
_LOOKUP = struct.Struct("<IIQQQ")
"""Arguments of bpf(2) for a look-up: the map, and the addresses of key and value."""
_READ_ONLY = 8
"""BPF_F_RDONLY."""


class Counters:
    """The counters of this host. Every method raises OSError if they cannot be read."""

    def __init__(self, tap: str) -> None:
        self._maps: dict[str, int] = {}
        # `next_hops` reports that they are missing.
        with contextlib.suppress(OSError):
            self._maps = _maps_at(tap)
        self._destinations: tuple[int, ...] = ()
        self._lookups: tuple[bytes, ...] = ()
        self._keys = (ctypes.c_uint32 * 0)()
        self._words_per_value = _TRAFFIC_WORDS * possible_cpus()
        self._values = (ctypes.c_uint64 * 0)()

    def next_hops(self) -> dict[int, int]:
        """Return the next hop to each destination, as short ids; takes 20 µs each. `sent_to_each` then reads these."""
        if self._maps.keys() != {NEXT_HOPS, TRAFFIC}:
            raise OSError(errno.ENOENT, "the TAP device has no program with counters")
        next_hops = dict(_next_hops(self._maps[NEXT_HOPS]))
        self._prepare(tuple(one for one, hop in next_hops.items() if one == hop or len(next_hops) <= READ_ALL_MAX))
        return next_hops

    def sent_to_each(self) -> dict[int, int]:
        """Return how many packets have gone to each destination, by short id; takes 10 µs each."""
        for lookup in self._lookups:
            syscall.call(syscall.MAP_LOOKUP, lookup)
        values, words = self._values, self._words_per_value
        return {
            destination: sum(values[at * words : (at + 1) * words : _TRAFFIC_WORDS])
            for at, destination in enumerate(self._destinations)
        }

    def _prepare(self, destinations: tuple[int, ...]) -> None:
        """Prepare the look-ups, which stay the same as long as the destinations do."""
        if destinations == self._destinations:
            return
        count, words = len(destinations), self._words_per_value
        self._destinations = destinations
        self._keys = (ctypes.c_uint32 * count)(*destinations)
        self._values = (ctypes.c_uint64 * (words * count))()
        keys, values = ctypes.addressof(self._keys), ctypes.addressof(self._values)
        self._lookups = tuple(
            _LOOKUP.pack(self._maps[TRAFFIC], 0, keys + 4 * at, values + 8 * words * at, 0) for at in range(count)
        )


def possible_cpus() -> int:
    """Return how many values a per-CPU map has for each key."""
    with open("/sys/devices/system/cpu/possible", encoding="ascii") as file:
        last = file.read().strip().replace(",", "-").split("-")[-1]
    return int(last) + 1


def _maps_at(tap: str) -> dict[str, int]:
    """Return descriptors of the maps that this module reads, by name. Raises: OSError."""
    attached = tc_filters.attached(socket.if_nametoindex(tap), tc_filters.INGRESS)
    if attached is None:
        return {}
    fd = syscall.prog_by_id(attached.program)
    try:
        _, numbers = syscall.prog_info(fd)
    finally:
        os.close(fd)
    found: dict[str, int] = {}
    for number in numbers:
        fd = syscall.call(syscall.MAP_BY_ID, struct.pack("<III", number, 0, _READ_ONLY))
        if (name := syscall.map_name(fd)) in (NEXT_HOPS, TRAFFIC):
            found[name] = fd
        else:
            os.close(fd)
    return found


def _next_hops(map_fd: int) -> Iterator[tuple[int, int]]:
    """Yield each destination and its next hop. Raises: OSError."""
    key: bytes | None = None
    for _ in range(DESTINATIONS_MAX):
        key = syscall.map_next_key(map_fd, key, 4)
        if key is None:
            return
        value = syscall.map_lookup(map_fd, key, _NEXT_HOP.size)
        if value is not None:
            yield int.from_bytes(key, "little"), _NEXT_HOP.unpack(value)[1]
