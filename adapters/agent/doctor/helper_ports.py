"""Finds the ports of the helper processes that have outlived their agent, and that the next agent takes over.

It reads /proc, because a connection to a helper's control socket would begin a handover.
"""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

HELPER_MODULES = (b"datapath.sleeve", b"adapters.dns_server", b"adapters.docker_proxy")
"""The helpers that listen on TCP or UDP ports."""
TCP_LISTEN = "0A"
LOCAL_ADDRESS, STATE, INODE = 1, 3, 9
"""Columns of /proc/net/tcp and /proc/net/udp."""


def is_held_by_helper(protocol: str, port: int) -> bool:
    """Return whether one of our helpers has bound a `tcp` or `udp` port in this network namespace."""
    sockets = list(_bound_sockets(protocol, port))
    return any(file in sockets for file in _open_files_of_helpers())


def _bound_sockets(protocol: str, port: int) -> Iterator[str]:
    for table in Path("/proc/thread-self/net").glob(f"{protocol}*"):
        for columns in map(str.split, table.read_text(encoding="ascii").splitlines()[1:]):
            if columns[LOCAL_ADDRESS].endswith(f":{port:04X}") and (protocol == "udp" or columns[STATE] == TCP_LISTEN):
                yield f"socket:[{columns[INODE]}]"


def _open_files_of_helpers() -> Iterator[str]:
    for process in Path("/proc").glob("[0-9]*"):
        for descriptor in _descriptors_if_helper(process):
            # The helper may close it at any time.
            with contextlib.suppress(OSError):
                yield os.readlink(descriptor)


def _descriptors_if_helper(process: Path) -> list[Path]:
    try:
        module = (process / "cmdline").read_bytes().partition(b"\0-m\0")[2].partition(b"\0")[0]
        return list((process / "fd").iterdir()) if module in HELPER_MODULES else []
    except OSError:
        # The process has exited, or belongs to another user.
        return []
