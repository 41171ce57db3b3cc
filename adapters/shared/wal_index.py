"""Turns off copy-on-write for SQLite's WAL index, the `-shm` file, so that a full Btrfs does not kill its users.

SQLite maps that file into memory. With copy-on-write, every write to a page needs new space, and without any the kernel
sends SIGBUS. The database and its log keep copy-on-write and checksums: their writes fail with an ordinary error.
The index holds nothing durable, because the first connection rebuilds it from the log.

Btrfs accepts the attribute only for an empty file. On other file systems, these functions do nothing.

Source: chattr(1); sqlite.org/walformat.html, sections 1.3 and 2.3.
"""

import ctypes
import fcntl
import os
import struct
from contextlib import suppress
from pathlib import Path

BTRFS_SUPER_MAGIC = 0x9123683E
FS_IOC_GETFLAGS, FS_IOC_SETFLAGS = 0x80086601, 0x40086602
FS_COMPR_FL, FS_NOCOMP_FL, FS_NOCOW_FL = 0x00000004, 0x00000400, 0x00800000
IN_USE_OFFSET = 128
"""Every connection holds a shared lock on this byte of the index."""
_STATFS_SIZE = 256
"""Room for `struct statfs`, which begins with the type of the file system."""


def create_index(database: Path) -> None:
    """Create an empty index without copy-on-write, unless there is an index. Call this before connecting."""
    index = _index_of(database)
    if index.exists() or not _is_on_btrfs(database):
        return
    # If the directory is not writable, SQLite reports that itself. Another connection may also have been faster.
    with suppress(OSError), open(os.open(database.parent, os.O_TMPFILE | os.O_RDWR, 0o600), "rb") as file:
        _disable_copy_on_write(file.fileno())
        directory = os.open(database.parent, os.O_PATH)
        try:
            # Python follows the link in /proc only if it gets a directory.
            os.link(f"/proc/self/fd/{file.fileno()}", index.name, dst_dir_fd=directory)
        finally:
            os.close(directory)


def convert_index(database: Path) -> None:
    """Turn off copy-on-write for the index that a killed process has left, unless another process uses it.

    This process must have no connection to the database: closing the index would release that connection's locks.
    """
    if not _is_on_btrfs(database):
        return
    # The index is usually missing. One that is locked or not writable stays as it is, and works while there is space.
    with suppress(OSError), _index_of(database).open("r+b") as file:
        fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, IN_USE_OFFSET)
        file.truncate(0)
        _disable_copy_on_write(file.fileno())


def _index_of(database: Path) -> Path:
    return database.with_name(f"{database.name}-shm")


def _is_on_btrfs(path: Path) -> bool:
    result = ctypes.create_string_buffer(_STATFS_SIZE)
    is_known = ctypes.CDLL(None).statfs(os.fsencode(path), result) == 0
    return is_known and struct.unpack_from("L", result) == (BTRFS_SUPER_MAGIC,)


def _disable_copy_on_write(fd: int) -> None:
    (flags,) = struct.unpack("I", fcntl.ioctl(fd, FS_IOC_GETFLAGS, bytes(4)))
    # Btrfs rejects the attribute together with compression, which a file inherits from its directory.
    fcntl.ioctl(fd, FS_IOC_SETFLAGS, struct.pack("I", flags & ~(FS_COMPR_FL | FS_NOCOMP_FL) | FS_NOCOW_FL))
