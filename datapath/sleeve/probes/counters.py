"""Reads how many packets and large frames the kernel has sent to each neighbour (directly connected peer).

The counters are in an eBPF map and cover all transports. `traffic_detection` reads them twice a second, so the requests
and buffers are prepared in advance.

The sleeve process (`datapath.sleeve.worker`) opens the map read-only before it drops root privileges. The map never has
to be reopened, because an agent that loads other eBPF programs also starts a new sleeve process. Only opening the map
uses netlink, so reading the counters never waits for the RTNL lock.

Source: linux/bpf.h.
"""

import contextlib
import ctypes
import errno
import os
import socket
import struct
from typing import NamedTuple

from datapath.bpf import syscall, tc_filters

TRAFFIC = "stats"
"""The name of the map."""
_TRAFFIC_WORDS = 4
"""The number of 8-byte fields in `struct traffic`. The map has one struct per CPU."""
_PACKETS_AT, _LARGE_AT = 0, 2
"""The indexes of the fields `sent_packets` and `sent_large`."""
_LOOKUP = struct.Struct("<IIQQQ")
"""Arguments of bpf(2) for a look-up: the map, and the addresses of key and value."""
_READ_ONLY = 8
"""BPF_F_RDONLY."""


class Sent(NamedTuple):
    """What the kernel has sent to one neighbour."""

    packets: int
    large_frames: int
    """The frames that may exceed a path's MTU: those above `SMALL_FRAME_MAX` in the C source."""


class Counters:
    """The counters of this host."""

    def __init__(self, tap: str) -> None:
        self._map: int | None = None
        # `sent` reports that it is missing.
        with contextlib.suppress(OSError):
            self._map = _open_map(tap)
        self._short_ids: tuple[int, ...] = ()
        self._lookups: tuple[bytes, ...] = ()
        self._keys = (ctypes.c_uint32 * 0)()
        self._words_per_value = _TRAFFIC_WORDS * possible_cpus()
        self._values = (ctypes.c_uint64 * 0)()

    def sent(self, short_ids: tuple[int, ...]) -> list[Sent]:
        """Return the counters of each short ID; takes 10 µs each. Raises: OSError."""
        if self._map is None:
            raise OSError(errno.ENOENT, "the TAP device has no program with counters")
        if short_ids != self._short_ids:
            self._prepare(self._map, short_ids)
        for lookup in self._lookups:
            syscall.call(syscall.MAP_LOOKUP, lookup)
        values, words = self._values, self._words_per_value
        return [
            Sent(
                sum(values[at + _PACKETS_AT : at + words : _TRAFFIC_WORDS]),
                sum(values[at + _LARGE_AT : at + words : _TRAFFIC_WORDS]),
            )
            for at in range(0, len(values), words)
        ]

    def _prepare(self, map_fd: int, short_ids: tuple[int, ...]) -> None:
        count, words = len(short_ids), self._words_per_value
        self._short_ids = short_ids
        self._keys = (ctypes.c_uint32 * count)(*short_ids)
        self._values = (ctypes.c_uint64 * (words * count))()
        keys, values = ctypes.addressof(self._keys), ctypes.addressof(self._values)
        self._lookups = tuple(_LOOKUP.pack(map_fd, 0, keys + 4 * at, values + 8 * words * at, 0) for at in range(count))


def possible_cpus() -> int:
    """Return how many values a per-CPU map has for each key."""
    with open("/sys/devices/system/cpu/possible", encoding="utf-8") as file:
        last = file.read().strip().replace(",", "-").split("-")[-1]
    return int(last) + 1


def _open_map(tap: str) -> int | None:
    """Return a descriptor of the counters' map, or None if the TAP device has no program with it. Raises: OSError."""
    attached = tc_filters.attached(socket.if_nametoindex(tap), tc_filters.INGRESS)
    if attached is None:
        return None
    fd = syscall.prog_by_id(attached.program)
    try:
        _, map_ids = syscall.prog_info(fd)
    finally:
        os.close(fd)
    for map_id in map_ids:
        fd = syscall.call(syscall.MAP_BY_ID, struct.pack("<III", map_id, 0, _READ_ONLY))
        if syscall.map_name(fd) == TRAFFIC:
            return fd
        os.close(fd)
    return None
