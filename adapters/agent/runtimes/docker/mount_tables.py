"""Reads the mounts as Docker's daemon has them, because the agent may have a mount namespace of its own."""

import contextlib
import os
import select
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from adapters.shared.agent_process import MARKER_VARIABLE
from core.compose.disks import Disks, MountTable, Place, joined

DOCKER_PID = Path("/var/run/docker.pid")
LINKS_MAX = 40
"""The kernel's limit for one path."""
POOL = "fuse.mergerfs"


class Mounts(NamedTuple):
    """The daemon's mounts at one moment. Any thread may use them."""

    process: str
    """The directory in /proc of a process that has them."""
    table: MountTable

    def resolved(self, source: str) -> tuple[str, list[str]]:
        """Return a path without links, and those links. Blocks."""
        links: list[str] = []
        return self._follow(source, links), links

    def disks_of(self, source: str, known: Collection[str], held: Collection[Place] | None = None) -> Disks:
        """Return the disks of a path, for a new container, or for a running one with the `held` mounts. Blocks."""
        path, links = self.resolved(source)
        own = self.table.disks(path, known, held)
        if held is not None and own == Disks():
            return own
        # A link may be on one disk, and lead to another.
        return joined((own, *(self.table.disks(other, known) for other in (*links, *self._branches(path)))))

    def _follow(self, source: str, links: list[str]) -> str:
        path = "/"
        for name in filter(None, source.split("/")):
            path = os.path.normpath(os.path.join(path, name))
            try:
                target = os.readlink(f"{self.process}/root{path}")
            except OSError:
                # It is no link, or does not exist yet.
                continue
            if len(links) < LINKS_MAX:
                links.append(path)
                path = self._follow(os.path.join(os.path.dirname(path), target), links)
        return path

    def _branches(self, path: str) -> list[str]:
        """A mergerfs pool also takes the bare mount points of absent disks. Source: its runtime interface."""
        devices = [mount.device for mount in self.table.crossed(path) if mount.kind == POOL]
        if not devices:
            return []
        branches: list[str] = []
        # The path may be in a bind mount of one directory, and only the top of the pool has the file.
        for pool in (mount for mount in self.table.mounts if mount.device in devices and mount.root == "/"):
            with contextlib.suppress(OSError):
                text = os.getxattr(f"{self.process}/root{pool.point}/.mergerfs", "user.mergerfs.branches")
                branches += (it.rpartition("=")[0] for it in os.fsdecode(text).split(":") if it.startswith("/"))
        return branches


class DaemonMounts:
    """Parses the daemon's table only when the kernel reports a change, because 1,000 mounts take milliseconds."""

    def __init__(self) -> None:
        self._mounts = Mounts("", MountTable(""))
        self._fd: int | None = None

    def current(self) -> Mounts:
        """Return the mounts of this moment. This never blocks."""
        process = _daemon()
        if process != self._mounts.process or self._has_changed():
            self.close()
            # A change between the two calls is read now, and once more next time.
            with contextlib.suppress(OSError):
                self._fd = os.open(f"{process}/mountinfo", os.O_RDONLY)
            self._mounts = Mounts(process, _table_of(process))
        return self._mounts

    def close(self) -> None:
        """Release the daemon's mount namespace."""
        if self._fd is not None:
            os.close(self._fd)
            self._fd = None

    def _has_changed(self) -> bool:
        if self._fd is None:
            return True
        poll = select.poll()
        poll.register(self._fd, select.POLLPRI)
        return bool(poll.poll(0))


def held_by(pid: int) -> frozenset[Place]:
    """Return what a running container has mounted."""
    return frozenset((mount.device, mount.root) for mount in _table_of(f"/proc/{pid}").mounts)


def _daemon() -> str:
    """Until Docker runs, its mounts will be the host's."""
    with contextlib.suppress(OSError, ValueError):
        process = f"/proc/{int(DOCKER_PID.read_text())}"
        if Path(process, "comm").read_text() == "dockerd\n":
            return process
    return "/proc/1" if MARKER_VARIABLE in os.environ else "/proc/self"


def _table_of(process: str) -> MountTable:
    try:
        return MountTable(Path(process, "mountinfo").read_bytes().decode(errors="replace"))
    except OSError:
        # The process has exited.
        return MountTable("")
