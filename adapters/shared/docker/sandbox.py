"""Finds a path to a Docker container's network namespace that is safe against PID reuse.

`/proc/PID/ns/net` always exists, but refers to another process's namespace once the PID is reused. Docker's bind mount
(`SandboxKey`) has a random name and is removed with the container's network, so it is preferred where it is visible.
This module uses only the standard library.
"""

import errno
import glob  # noqa: F401  # `Path.glob` would load it in a running proxy
import os
from pathlib import Path

from adapters.shared.docker.container import DockerContainer

OWN = "/proc/self/ns/net"
PATH_SIZE_MAX = 120
"""The longest namespace path that the agent accepts, in bytes."""


def namespace_of(inspected: DockerContainer) -> str:
    """Return the path of a running container's network namespace."""
    path = f"/proc/{inspected.state.pid}/ns/net"
    key = inspected.sandbox_key
    try:
        # In this mount namespace, the daemon's path may be missing or refer to something else.
        is_same = bool(key) and len(key.encode()) <= PATH_SIZE_MAX and os.path.samefile(key, path)
    except OSError:
        is_same = False
    return key if is_same else path


def namespace_inode(pid: int) -> int:
    """Return the inode number of a process's network namespace; 0 if that is our own, or cannot be read."""
    try:
        inode = os.stat(f"/proc/{pid}/ns/net").st_ino
        return 0 if inode == os.stat(OWN).st_ino else inode
    except OSError:
        return 0


def path_through(pid: int, path: str) -> str:
    """Return how this process reaches a path of another one, such as the daemon's `SandboxKey`; 0 for an unknown PID.

    The daemon's mounts are not visible from inside a container, or if the daemon has its own mount namespace.
    """
    try:
        if os.path.samefile(f"/proc/{pid}/ns/mnt", "/proc/self/ns/mnt"):
            return path
    except OSError:
        return path
    root = f"/proc/{pid}/root"
    # The absolute symbolic link /var/run would lead back into our own root.
    return root + (
        path.removeprefix("/var") if path.startswith("/var/run/") and os.path.islink(f"{root}/var/run") else path
    )


def is_namespace(path: str) -> bool:
    """Return whether a path refers to a namespace. Docker briefly leaves a regular file after unmounting one."""
    try:
        return os.stat(path).st_dev == os.stat(OWN).st_dev
    except OSError:
        return False


def is_namespace_gone(path: str) -> bool:
    """Return whether a namespace is known to be gone. A path that cannot be read for another reason proves nothing."""
    try:
        return os.stat(path).st_dev != os.stat(OWN).st_dev
    except OSError as error:
        return error.filename == path and error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ESRCH)


def control_groups() -> list[str]:
    """Return the contents of `/proc/PID/cgroup` for all processes; the cgroup paths contain container IDs."""
    contents = []
    for path in Path("/proc").glob("[0-9]*/cgroup"):
        try:
            contents.append(path.read_text("utf-8", "replace"))
        except OSError:
            # The process has exited.
            continue
    return contents
