"""Describes a claimed path, and the data that a container mounts. Each function can block on a disk."""

import ctypes
import json
import os
import stat
import struct
from pathlib import Path

from adapters.shared.docker.container import Mount
from adapters.shared.docker.storage import GENERATED_NAME, PLACEHOLDERS, Directories, PathInspector, Volume, is_data
from core.containers.description import ANONYMOUS, Sighting

RUNTIME_SUFFIXES = (".pid", ".lock")
"""A service deletes such files when it stops, as it does its sockets. At a shutdown, the agent cannot see that."""
RAM_DISKS = (0x01021994, 0x858458F6)
"""The magic numbers of tmpfs and ramfs, which begin a `struct statfs`. Source: statfs(2)."""
ANY_DIRECTORY = "*"
"""Stands for one that Docker may have created, and that was covered before the agent could see it."""
AT_FDCWD, STATX_BTIME, BTIME_OFFSET, STRUCT_SIZE = -100, 0x800, 80, 256
"""Source: statx(2), which conda-forge's Python lacks."""
_libc = ctypes.CDLL(None)


def sighting_of(path: str) -> Sighting | None:
    """Return the state of a path; None if it cannot be read."""
    try:
        status = os.stat(path)
        has_files = _has_lasting_files(path) if stat.S_ISDIR(status.st_mode) else status.st_size > 0
        directory = _identity(path, status)
    except FileNotFoundError, NotADirectoryError:
        return Sighting(path, False)
    except OSError, ValueError:
        return None
    return Sighting(path, has_files, inode=status.st_ino, directory=directory, is_in_ram=_is_in_ram(path))


def storage_of(mount: Mount, directories: Directories) -> str:
    """Return the identity of the data behind a mount, as in a claim; empty if it is no data."""
    source = mount.source
    if mount.kind == "volume":
        volume = Volume(mount.name, mount.driver or "local", _volume_options(mount.name, directories.docker))
        if not volume.directory:
            identity = ANONYMOUS + mount.destination if GENERATED_NAME.fullmatch(mount.name) else mount.name
            return identity if is_data(volume, directories, is_writable=mount.is_writable) else ""
        source = volume.directory
    path = PathInspector()(source)
    return path.path if is_data(path, directories, is_writable=mount.is_writable) else ""


def covered_directory(path: str, mounted: str, former: str) -> str:
    """Return the `former` directory of a path, if a container still has it, and another file system now covers it."""
    try:
        status = os.stat(mounted)
        directory = _identity(mounted, status)
        is_covered = former in (ANY_DIRECTORY, directory) and status.st_dev != os.stat(path).st_dev
    except OSError, ValueError:
        # The container has exited.
        return ""
    return directory if is_covered else ""


def _has_lasting_files(directory: str) -> bool:
    with os.scandir(directory) as entries:
        return any(map(_is_lasting, entries))


def _is_lasting(entry: os.DirEntry[str]) -> bool:
    is_special = not (entry.is_symlink() or entry.is_file() or entry.is_dir())
    return not (is_special or entry.name in PLACEHOLDERS or entry.name.endswith(RUNTIME_SUFFIXES))


def _identity(path: str, status: os.stat_result) -> str:
    """The birth time comes first, because the ID of some file systems, such as XFS, follows the order of the disks."""
    buffer = ctypes.create_string_buffer(STRUCT_SIZE)
    _libc.statx(AT_FDCWD, os.fsencode(path), 0, STATX_BTIME, buffer)
    (mask,), (seconds, nanoseconds) = struct.unpack_from("I", buffer), struct.unpack_from("qI", buffer, BTIME_OFFSET)
    if mask & STATX_BTIME and seconds:
        return f"{status.st_ino:x}-{seconds:x}.{nanoseconds:x}"
    return f"{status.st_ino:x}-{os.statvfs(path).f_fsid:x}"


def _is_in_ram(path: str) -> bool:
    buffer = ctypes.create_string_buffer(STRUCT_SIZE)
    _libc.statfs(os.fsencode(path), buffer)
    return struct.unpack_from("L", buffer)[0] in RAM_DISKS


def _volume_options(name: str, docker_directory: str) -> dict[str, str]:
    """Docker's API does not respond while it starts containers at a boot. Source: moby, volume/local/local.go."""
    try:
        stored = json.loads(Path(docker_directory, "volumes", name, "opts.json").read_bytes())
        return {"type": stored["MountType"], "o": stored["MountOpts"], "device": stored["MountDevice"]}
    except OSError, ValueError, KeyError, TypeError:
        # A volume without options has no such file.
        return {}
