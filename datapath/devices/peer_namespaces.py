"""Finds a path to the network namespace that holds the other end of a veth pair, without asking the container runtime.

The kernel names that namespace by an ID, with which the other end can be read, but not changed. This module therefore
looks up the IDs of all namespaces that are mounted, or that a process is in.

Source: ip-netns(8), "ip netns list-id".
"""

import os
import re
import socket
import struct
from collections.abc import Iterator
from pathlib import Path

from datapath.netlink import client
from datapath.netlink.interfaces import Interface
from datapath.netns import OWN, opened

RTM_GETNSID, NETNSA_NSID, NETNSA_FD = 90, 1, 3
RTGENMSG = struct.pack("=B3x", socket.AF_UNSPEC)
"""Source: linux/rtnetlink.h, linux/net_namespace.h."""
MOUNTED_NETNS = re.compile(rb"^\S+ \S+ \S+ net:\[\d+\] (\S+)", re.MULTILINE)
ESCAPED_BYTE = re.compile(rb"\\([0-7]{3})")
"""Source: proc_pid_mountinfo(5)."""
UNREACHABLE = (FileNotFoundError, NotADirectoryError, ProcessLookupError, PermissionError)
"""A process has exited or is protected, or a mount has gone or is hidden."""


class PeerNamespaces:
    """Remembers the paths, so that one search serves all containers of a host."""

    def __init__(self) -> None:
        self._paths: dict[int, str] = {}

    def path_of(self, link: Interface) -> str | None:
        """Return the path of the namespace of a link's peer; None if there is none. Raises: OSError."""
        if link.peer_netns_id is None:
            return OWN
        path = self._paths.get(link.peer_netns_id)
        if path is None or namespace_id(path) != link.peer_netns_id:
            self._paths = {number: path for path in _namespace_paths() if (number := namespace_id(path)) is not None}
        return self._paths.get(link.peer_netns_id)


def namespace_id(path: str) -> int | None:
    """Return the ID by which this thread's namespace knows the one at a path; None if there is none."""
    try:
        with opened(path) as fd:
            request = RTGENMSG + client.attribute(NETNSA_FD, struct.pack("=I", fd))
            response = client.get(socket.NETLINK_ROUTE, RTM_GETNSID, request)
    except UNREACHABLE:
        return None
    (number,) = struct.unpack("=i", client.value_of(response[len(RTGENMSG) :], NETNSA_NSID))
    return None if number < 0 else int(number)


def _namespace_paths() -> Iterator[str]:
    """Yield one path for each namespace. Mounts are preferred, because a PID may be reused."""
    escaped = MOUNTED_NETNS.findall(Path("/proc/thread-self/mountinfo").read_bytes())
    mounts = (os.fsdecode(ESCAPED_BYTE.sub(lambda match: bytes([int(match[1], 8)]), path)) for path in escaped)
    processes = (f"/proc/{name}/ns/net" for name in os.listdir("/proc") if name.isdecimal())
    seen: set[tuple[int, int]] = set()
    for path in (*mounts, *processes):
        try:
            status = os.stat(path)
        except UNREACHABLE:
            continue
        if (status.st_dev, status.st_ino) not in seen:
            seen.add((status.st_dev, status.st_ino))
            yield path
