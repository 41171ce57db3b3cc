"""The datapath's eBPF maps and a minimal program, for tests that send no packets."""

import os
import struct
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager

from datapath.bpf import elf, syscall

ENTRIES_MAX = 4


@contextmanager
def small_maps(names: Collection[str]) -> Iterator[dict[str, int]]:
    """Create maps as the object file defines them, but with at most `ENTRIES_MAX` entries."""
    with ExitStack() as stack:
        maps = {}
        for spec in (spec for spec in elf.read().maps if spec.name in names):
            shape = (spec.kind, spec.key_size, spec.value_size, min(spec.max_entries, ENTRIES_MAX))
            maps[spec.name] = syscall.map_create(*shape, spec.flags, spec.name)
            stack.callback(os.close, maps[spec.name])
        yield maps


@contextmanager
def program_returning(verdict: int) -> Iterator[int]:
    fd = syscall.prog_load(struct.pack("<BBhi", 0xB7, 0, 0, verdict) + struct.pack("<BBhi", 0x95, 0, 0, 0), "test")
    try:
        yield fd
    finally:
        os.close(fd)
