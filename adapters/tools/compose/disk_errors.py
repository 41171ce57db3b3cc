"""Explains why `weave compose-up` cannot write a file. It writes to two directories, often on different disks."""

import errno
import os
from pathlib import Path

DISK_FAULTS: dict[int | None, str] = {
    errno.ENOSPC: "is full: free some space there, and repeat this command",
    errno.EDQUOT: "has reached your quota: free some space there, and repeat this command",
    errno.EROFS: "is read-only: see 'dmesg' for errors of its disk, mount it for writing, and repeat this command",
}
"""The errors that no privilege cures."""


def explain_os_error(error: OSError) -> str:
    """Return the message for an error of a file operation."""
    if error.filename and error.errno in DISK_FAULTS:
        path = os.path.abspath(error.filename)
        return f"cannot write {path}, because the file system at {_mount_point(path)} {DISK_FAULTS[error.errno]}"
    advice = "repeat this command with sudo" if isinstance(error, PermissionError) else "fix that, and repeat this"
    return f"{error.filename or 'cannot write'}: {error.strerror}; {advice}"


def check_not_read_only(path: Path) -> None:
    """Raise OSError if a path is on a read-only file system. To `os.access`, that looks like missing privileges."""
    if os.statvfs(next(it for it in (path, *path.parents) if it.exists())).f_flag & os.ST_RDONLY:
        raise OSError(errno.EROFS, os.strerror(errno.EROFS), str(path))


def _mount_point(path: str) -> Path:
    real = Path(os.path.realpath(path))
    return next(it for it in (real, *real.parents) if os.path.ismount(it))
