"""Attaches our eBPF programs to an interface's tc (clsact) hooks. Every function raises OSError.

This is apart from `tc_filters.py`, because the sleeve's process imports that module and must not load pyroute2.
"""

from collections.abc import Iterable, Mapping

from datapath.bpf import tc_filters
from datapath.netlink import changes


def attach_program(index: int, parent: int, name: str, prog_fd: int) -> None:
    """Attach one of our programs, unless it is already there. No packet passes unfiltered while one is replaced."""
    _attach_missing(index, ((parent, name),), {name: prog_fd})


def attach_container_programs(index: int, programs: Mapping[str, int]) -> None:
    """Attach our programs to the host side of a container's veth pair. `programs` are descriptors by name."""
    _attach_missing(index, tc_filters.CONTAINER_PROGRAMS, programs)


def _attach_missing(index: int, hooks: Iterable[tuple[int, str]], programs: Mapping[str, int]) -> None:
    missing = [(parent, name) for parent, name in hooks if not tc_filters.runs(index, parent, name, programs[name])]
    if missing:
        changes.ensure_clsact(index)
    for parent, name in missing:
        changes.replace_bpf_filter(
            index, parent, tc_filters.HANDLE, tc_filters.PRIORITY, tc_filters.NAME_PREFIX + name, programs[name]
        )
