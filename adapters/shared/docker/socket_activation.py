"""Detects whether a socket-activated Docker daemon is stopped, without activating it.

On most hosts systemd holds Docker's socket (`docker.socket`) and starts the daemon on the first connection, so a
watcher that keeps reconnecting would undo `systemctl stop docker`. No systemd query works for every version, unit name
and container, but /proc shows which processes hold the listening socket: besides systemd, the daemon holds it from
startup until it begins to shut down. Where systemd does not hold the socket (snap, rootless Docker, a daemon started
manually), connecting starts nothing, and the daemon is never reported as stopped.

The CLI also uses this module, so it avoids slow imports. Source: systemd.socket(5), sd_listen_fds(3), proc(5).
"""

import os
from pathlib import Path

LISTENING = "00010000"
"""The flags of a listening socket in /proc/net/unix."""
MANAGER = "systemd"
"""The prefix of systemd's executable names. It also matches a child that has not yet executed the daemon."""


class SocketHolders:
    """The processes that hold one listening Unix socket."""

    def __init__(self, path: str, proc: Path = Path("/proc")) -> None:
        """`path` is the path to which clients connect."""
        self._path = os.path.realpath(path)
        self._proc = proc
        self._file = ""
        """The daemon's descriptor for the socket, as `/proc/PID/fd/N`."""
        self._held = ""
        """The target of that link when the daemon was found."""
        self._sockets: frozenset[str] = frozenset()
        """The sockets that listen at the path, as `socket:[INODE]`. They may include an unlinked one."""
        self._others: frozenset[str] = frozenset()
        """PIDs that hold none of these sockets. They need no rescan, because the socket is inherited at fork."""

    def is_holder_unchanged(self) -> bool:
        """Return whether the daemon that was last found still holds the socket. Takes microseconds."""
        return bool(self._file) and _target(self._file) == self._held

    def is_daemon_stopped(self) -> bool:
        """Return whether only systemd holds the socket. Scans all processes at first, and later only new ones."""
        sockets = self._listeners()
        if sockets != self._sockets:
            self._sockets, self._others = sockets, frozenset()
        self._file = ""
        if not sockets:
            return False
        pids = frozenset(name for name in os.listdir(self._proc) if name.isdigit())
        managers = []
        for pid in sorted(pids - self._others):
            file = self._descriptor(pid)
            if not file:
                continue
            if not os.path.basename(_target(f"{self._proc}/{pid}/exe")).startswith(MANAGER):
                self._held, self._file = _target(file), file
                return False
            managers.append(pid)
        self._others = pids.difference(managers)
        return bool(managers)

    def _listeners(self) -> frozenset[str]:
        try:
            lines = (self._proc / "net/unix").read_text(errors="replace").splitlines()
        except OSError:
            return frozenset()
        entries = (line.split(maxsplit=7) for line in lines)
        return frozenset(
            f"socket:[{fields[6]}]"
            for fields in entries
            if len(fields) == 8 and fields[3] == LISTENING and self._is_ours(fields[7])
        )

    def _is_ours(self, bound: str) -> bool:
        """Return whether a socket's bound path is the watched one, which a container sees under a mount point."""
        return bound.startswith("/") and self._path.endswith(bound.removeprefix("/var"))

    def _descriptor(self, pid: str) -> str:
        """Return the /proc path of a process's descriptor for the socket; empty if it has none or access is denied."""
        directory = f"{self._proc}/{pid}/fd"
        try:
            numbers = os.listdir(directory)
        except OSError:
            return ""
        return next((file for number in numbers if _target(file := f"{directory}/{number}") in self._sockets), "")


def _target(link: str) -> str:
    """Return the target of a symbolic link; empty if it cannot be read."""
    try:
        return os.readlink(link)
    except OSError:
        return ""
