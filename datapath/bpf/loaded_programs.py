"""Finds the eBPF programs that a previous agent has left in the kernel, so that a restart need not verify them again.

The verifier takes up to several seconds for our programs. A loaded program is reused only if it has the same tag, which
is the kernel's hash of its instructions, and the very same maps. After an upgrade or a downgrade, every program that
has changed is therefore loaded again. A program that cannot be found or opened is simply loaded again, too.
"""

import contextlib
import hashlib
import os
from collections.abc import Iterator, Mapping

from datapath.bpf import elf, syscall

TAG_ALGORITHMS = ("sha256", "sha1")
"""Linux uses the first since 6.18, and the second before. Source: `bpf_prog_calc_tag` in kernel/bpf/core.c."""
TAG_SIZE = 8
PROGRAMS_MAX = 10_000
"""The number of programs that are examined. Other software decides how many the kernel has."""


class LoadedPrograms:
    """The programs that were in the kernel when this object was created."""

    def __init__(self) -> None:
        self._ids: dict[tuple[bytes, tuple[int, ...]], int] = {}
        """By the result of `syscall.prog_info`."""
        for number in _program_ids():
            # The program may have been unloaded meanwhile, or a security module may protect it.
            with contextlib.suppress(OSError):
                self._ids[_info_of(number)] = number

    def open(self, spec: elf.ProgramSpec, map_fds: Mapping[str, int]) -> int | None:
        """Return a new descriptor of the program with these instructions and maps; None if there is none.

        Raises: OSError.
        """
        # The kernel lists a program's maps in the order of their first use.
        names = dict.fromkeys(name for _, name in sorted(spec.uses))
        map_ids = tuple(syscall.map_id(map_fds[name]) for name in names)
        for tag in tags_of(spec):
            if (tag, map_ids) in self._ids:
                with contextlib.suppress(FileNotFoundError):
                    return syscall.prog_by_id(self._ids[tag, map_ids])
        return None


def tags_of(spec: elf.ProgramSpec) -> list[bytes]:
    """Return the tags that a kernel may give a program. It hashes the instructions with zeros as map descriptors."""
    code = spec.linked({name: 0 for _, name in spec.uses})
    return [hashlib.new(algorithm, code, usedforsecurity=False).digest()[:TAG_SIZE] for algorithm in TAG_ALGORITHMS]


def _program_ids() -> Iterator[int]:
    number = 0
    for _ in range(PROGRAMS_MAX):
        try:
            number = syscall.next_prog_id(number)
        except FileNotFoundError, PermissionError:
            return
        yield number


def _info_of(number: int) -> tuple[bytes, tuple[int, ...]]:
    fd = syscall.prog_by_id(number)
    try:
        return syscall.prog_info(fd)
    finally:
        os.close(fd)
