"""Sizes the eBPF maps of connections by the host's memory, because the kernel allocates an LRU map in full.

Up to the size in `conntrack.h`, each holds at least as many connections as the default of `nf_conntrack_max`.
Source: `nf_conntrack_init_start` in Linux's `net/netfilter/nf_conntrack_core.c`.
"""

import os
import re
from pathlib import Path

from datapath.bpf.syscall import is_release_before

MEMINFO = Path("/proc/meminfo")
GIB = 1 << 30
SMALLER_CONNTRACK_SINCE = (5, 15)
"""With 1 GiB, conntrack holds 8,192 connections since this kernel version, and 32,768 before it."""


def of_this_host(full_capacity: int) -> int:
    """Return the number of entries for a new map. If the host's memory is unknown, the map has its full capacity."""
    try:
        total = re.search(rb"^MemTotal:\s+(\d+) kB", MEMINFO.read_bytes(), re.MULTILINE)
    except OSError:
        # A sandbox can hide the file, as systemd's `ProcSubset=pid` does.
        return full_capacity
    if total is None:
        return full_capacity
    return for_memory(int(total[1]) * 1024, os.uname().release, full_capacity)


def for_memory(memory_bytes: int, kernel_release: str, full_capacity: int) -> int:
    """Return the number of entries for a host with this much memory."""
    if memory_bytes > 4 * GIB:
        return full_capacity
    if memory_bytes > GIB:
        return 65_536
    return 32_768 if is_release_before(kernel_release, SMALLER_CONNTRACK_SINCE) else 16_384
