"""Finds out which of our eBPF programs are attached to an interface's tc (clsact) hooks.

`datapath.driver` checks this whenever it observes a device; `datapath.bpf.attach` attaches the programs. The
filter dump is parsed without pyroute2, which does not know TCA_BPF_ID and must not be imported by the process of the
sleeve (the userspace transport). That process uses this module to find the maps with the traffic counters.
"""

import errno
import os
import socket
import struct
from collections.abc import Mapping
from dataclasses import dataclass

from datapath.bpf import syscall
from datapath.netlink import client
from datapath.netlink.client import attributes

INGRESS, EGRESS = 0xFFFFFFF2, 0xFFFFFFF3
"""The parent handles of the two clsact hooks."""
PRIORITY = 1
HANDLE = 1
NAME_PREFIX = "weave:"
CONTAINER_PROGRAMS = ((INGRESS, "from_container"), (EGRESS, "to_container"))
"""Hooks and programs on the host end of a container's veth pair."""
RTM_GETTFILTER = 46
TCA_OPTIONS, TCA_BPF_NAME, TCA_BPF_ID = 2, 7, 11
TCMSG = struct.Struct("=BxxxiIII")
"""`struct tcmsg`: family, interface index, handle, parent, info."""


@dataclass(frozen=True, slots=True)
class Filter:
    """One of our programs, attached to a hook."""

    name: str
    """The program's name in the source."""
    program: int
    """The program's id in the kernel."""


def has_container_programs(ifindex: int, programs: Mapping[str, int]) -> bool:
    """Return whether the host end of a container's veth pair runs exactly these programs. Raises: OSError."""
    return all(runs(ifindex, parent, name, programs[name]) for parent, name in CONTAINER_PROGRAMS)


def runs(ifindex: int, parent: int, name: str, prog_fd: int, *, prefix: str = NAME_PREFIX) -> bool:
    """Return whether a hook runs exactly this program with the same maps. Raises: OSError."""
    current = attached(ifindex, parent, prefix=prefix)
    return current is not None and _is_same(current, name, prog_fd)


def attached(ifindex: int, parent: int, *, prefix: str = NAME_PREFIX) -> Filter | None:
    """Return our program on a hook, by the prefix of its filter's name; None if there is none. Raises: OSError."""
    messages = _filters(ifindex, parent)
    ours = [item for item in (_ours(body[TCMSG.size :], prefix) for body in messages) if item is not None]
    return ours[-1] if ours else None


def has_filters(ifindex: int) -> bool:
    """Return whether an interface has any ingress filters. Raises: OSError."""
    return bool(_filters(ifindex, INGRESS))


def has_other_filters(ifindex: int, parent: int, name: str) -> bool:
    """Return whether a hook has any filter but our program of this name, in any version. Raises: OSError."""
    # Each priority has a message without a handle, which is followed by its filters.
    filters = [body for body in _filters(ifindex, parent) if TCMSG.unpack_from(body)[2]]
    return any((ours := _ours(body[TCMSG.size :])) is None or ours.name != name for body in filters)


def attached_maps(ifindex: int) -> dict[str, int]:
    """Return descriptors of the maps of all our programs on an interface, by name; the caller closes them. Raises:
    OSError."""
    maps: dict[str, int] = {}
    try:
        for parent in (EGRESS, INGRESS):
            program = attached(ifindex, parent)
            if program is not None:
                _add_maps(program, maps)
    except BaseException:
        for fd in maps.values():
            os.close(fd)
        raise
    return maps


def _filters(ifindex: int, parent: int) -> tuple[bytes, ...]:
    """Return a message for each filter on a hook. Raises: OSError."""
    request = TCMSG.pack(socket.AF_UNSPEC, ifindex, 0, parent, 0)
    try:
        return client.dump(socket.NETLINK_ROUTE, RTM_GETTFILTER, request).bodies
    except OSError as error:
        if error.errno in (errno.EINVAL, errno.ENODEV, errno.ENOENT):
            # The interface has no clsact hooks, or does not exist.
            return ()
        raise


def _add_maps(program: Filter, maps: dict[str, int]) -> None:
    """Add descriptors of the maps of a program that are not in `maps` yet. Raises: OSError."""
    fd = syscall.prog_by_id(program.program)
    try:
        for number in syscall.prog_info(fd)[1]:
            map_fd = syscall.map_by_id(number)
            name = syscall.map_name(map_fd)
            if name in maps:
                os.close(map_fd)
            else:
                maps[name] = map_fd
    finally:
        os.close(fd)


def _is_same(current: Filter, name: str, prog_fd: int) -> bool:
    """Return whether an attached program has the same name, instructions and maps as a loaded one."""
    if current.name != name:
        return False
    fd = syscall.prog_by_id(current.program)
    try:
        return syscall.prog_info(fd) == syscall.prog_info(prog_fd)
    finally:
        os.close(fd)


def _ours(data: bytes, prefix: str = NAME_PREFIX) -> Filter | None:
    options = attributes(data).get(TCA_OPTIONS)
    if options is None:
        return None
    values = attributes(options)
    name = values.get(TCA_BPF_NAME, b"").split(b"\0")[0].decode(errors="replace")
    if not name.startswith(prefix) or TCA_BPF_ID not in values:
        return None
    return Filter(name.removeprefix(prefix), int(struct.unpack("<I", values[TCA_BPF_ID])[0]))
