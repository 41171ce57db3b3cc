"""Defines which storage is data: what a service loses when it starts on another host.

`is_data` is the definition, for `weave compose-up` and for the projects that it has placed. It performs no I/O;
`PathInspector` reads what it needs to know about a path. This module uses only the standard library, because the CLI
imports it.
"""

import itertools
import os
import re
import stat
import subprocess
from collections.abc import Collection, Mapping
from enum import Enum
from pathlib import Path, PurePath
from typing import NamedTuple

DOCKER_DIRECTORY = "/var/lib/docker"
SYSTEM_TREES = (
    # The kernel's and the daemons' interfaces.
    *("/dev", "/proc", "/run", "/sys", "/var/run"),
    # Temporary files, logs, and the container engine's own state.
    *("/tmp", "/var/log", "/var/lib/containerd", DOCKER_DIRECTORY),
    # What the distribution installs.
    *("/bin", "/boot", "/lib", "/lib64", "/sbin", "/usr/bin", "/usr/lib", "/usr/lib64", "/usr/libexec", "/usr/sbin"),
    *("/usr/share/ca-certificates", "/usr/share/fonts", "/usr/share/zoneinfo"),
    *("/etc/ca-certificates", "/etc/pki/ca-trust", "/etc/ssl/certs"),
)
"""A service that mounts anything in these directories wants its own host's."""
_IN_SYSTEM_TREES = tuple(f"{tree}/" for tree in SYSTEM_TREES)
SYSTEM_PATHS = (
    *("/", "/etc", "/usr", "/etc/group", "/etc/hostname", "/etc/hosts", "/etc/localtime", "/etc/lsb-release"),
    *("/etc/machine-id", "/etc/nsswitch.conf", "/etc/os-release", "/etc/passwd", "/etc/resolv.conf", "/etc/shadow"),
    *("/etc/timezone", "/etc/TZ", "/var/lib/dbus/machine-id"),
)
"""The same holds for these, but not for what is below them, such as `/etc/letsencrypt`."""
REMOVABLE_DISKS = "/run/media"
"""Desktop systems mount disks here."""
NETWORK_FILE_SYSTEMS = (
    *("afs", "ceph", "cifs", "davfs", "glusterfs", "lustre", "nfs", "nfs4", "smb3"),
    *("fuse.ceph-fuse", "fuse.glusterfs", "fuse.juicefs", "fuse.rclone", "fuse.s3fs", "fuse.sshfs"),
)
PLACEHOLDERS = (".gitignore", ".gitkeep", ".keep", "lost+found")
"""A directory that has only these is as good as empty."""
GENERATED_NAME = re.compile("[0-9a-f]{64}")
"""The name that Docker gives an anonymous volume."""
CREATION_S = 0.25
"""How long it may take to check out or copy a configuration file."""
CHECKOUT_FILES_MAX = 1000
"""A directory with more entries is not taken for configuration."""


class PathKind(Enum):
    """What a path is. Docker creates a missing one as a directory."""

    DIRECTORY = "directory"
    FILE = "file"
    OTHER = "socket or device"


class HostPath(NamedTuple):
    """The source of a bind mount."""

    path: str
    """Without symbolic links."""
    kind: PathKind = PathKind.DIRECTORY
    has_files: bool = False
    """The directory is not empty, the file has been written to since it was created, or this user cannot tell."""
    file_system: str = ""
    exists: bool = True

    @property
    def is_share(self) -> bool:
        """Whether it is on a network file system that the host has mounted."""
        return self.file_system in NETWORK_FILE_SYSTEMS


class Volume(NamedTuple):
    """A Docker volume."""

    name: str
    driver: str = "local"
    options: Mapping[str, str] = {}

    @property
    def directory(self) -> str:
        """The host's directory for which the volume is only another name; empty if there is none."""
        is_bind = {"bind", "rbind"} & set(self.options.get("o", "").split(","))
        return self.options.get("device", "") if self.driver == "local" and is_bind else ""


class Directories(NamedTuple):
    """The directories that `is_data` treats specially, without symbolic links."""

    project: str
    docker: str = DOCKER_DIRECTORY


def is_data(source: Volume | HostPath, directories: Directories, *, is_writable: bool) -> bool:
    """Return whether a mount is a writable volume, directory or regular file on the host's own disks.

    For a volume that has a `directory`, pass that path instead.
    """
    if not is_writable:
        return False
    if isinstance(source, Volume):
        return source.driver == "local" and source.options.get("type") not in ("tmpfs", *NETWORK_FILE_SYSTEMS)
    if source.kind is PathKind.OTHER or source.path in SYSTEM_PATHS:
        return False
    if source.is_share:
        return False
    # Comparing `PurePath`s would take most of the time of a project with hundreds of mounts.
    inside = f"{source.path}/"
    # The project itself may be in /tmp, or in a volume of a stack manager.
    is_in_project = directories.project != "/" and inside.startswith(f"{directories.project}/")
    # A stack manager mounts `volumes` itself, to browse those of its own host.
    is_in_volume = source.path.startswith((f"{DOCKER_DIRECTORY}/volumes/", f"{directories.docker}/volumes/"))
    if is_in_project or is_in_volume or inside.startswith(f"{REMOVABLE_DISKS}/"):
        return True
    return not inside.startswith((*_IN_SYSTEM_TREES, f"{directories.docker}/"))


def is_monitored(path: PurePath, directories: Directories) -> bool:
    """Return whether only monitoring tools mount a path, which then shares nothing with the data inside it."""
    contains_docker = f"{directories.docker}/".startswith(f"{path}/")
    return contains_docker or str(path) in (DOCKER_DIRECTORY, "/tmp", "/var/log", *SYSTEM_PATHS)


def is_as_checked_out(directory: str, checkout_s: float) -> bool:
    """Return whether a directory and all that is in it were last modified together with the project's Compose file.

    A service that writes to the directory runs later, and a copy of real data keeps its various times.
    """
    pending, count = [directory], 0
    try:
        while pending:
            path, count = pending.pop(), count + 1
            status = os.lstat(path)
            if abs(status.st_mtime - checkout_s) > CREATION_S:
                return False
            if stat.S_ISDIR(status.st_mode):
                with os.scandir(path) as entries:
                    pending += (entry.path for entry in itertools.islice(entries, CHECKOUT_FILES_MAX))
            if count + len(pending) > CHECKOUT_FILES_MAX:
                return False
    except OSError:
        return False
    return True


def is_mere_parent(directory: str, inner: Collection[str]) -> bool:
    """Return whether a directory has nothing but some paths inside it, and the directories that contain those."""
    try:
        with os.scandir(directory) as entries:
            for path in (entry.path for entry in entries if entry.name not in PLACEHOLDERS and entry.path not in inner):
                is_parent = any(other.startswith(f"{path}/") for other in inner)
                if not is_parent or not is_mere_parent(path, inner):
                    return False
    except OSError:
        return False
    return True


class PathInspector:
    """Describes paths of this host. That can block on a network file system."""

    def __init__(self) -> None:
        self._file_systems = mounted_file_systems()

    def __call__(self, source: str) -> HostPath:
        """Describe a path, which need not exist."""
        path = os.path.realpath(source)
        kind, has_files = _contents(path)
        file_system = _file_system_of(path, self._file_systems)
        if file_system == "autofs":
            # Reading the path has mounted it.
            file_system = _file_system_of(path, mounted_file_systems())
        return HostPath(path, kind, has_files, file_system, exists=has_files or os.path.exists(path))


def mounted_file_systems() -> dict[str, str]:
    """Return the result of `file_systems` for this process."""
    return file_systems(Path("/proc/self/mounts").read_text(errors="surrogateescape"))


def file_systems(mounts: str) -> dict[str, str]:
    """Return the type of the topmost file system at each mount point, given the text of /proc/self/mounts."""
    types = {}
    for line in mounts.splitlines():
        _, mount_point, file_system, *_ = line.split(" ")
        types[re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), mount_point)] = file_system
    return types


def _file_system_of(path: str, types: Mapping[str, str]) -> str:
    while path and path not in types:
        path = path.rpartition("/")[0]
    return types.get(path or "/", "")


def _contents(path: str) -> tuple[PathKind, bool]:
    try:
        status = os.stat(path)
        if stat.S_ISREG(status.st_mode):
            return PathKind.FILE, status.st_size > 0 and not _is_as_created(path, status.st_mtime)
        if not stat.S_ISDIR(status.st_mode):
            return PathKind.OTHER, False
        with os.scandir(path) as entries:
            return PathKind.DIRECTORY, any(entry.name not in PLACEHOLDERS for entry in entries)
    except FileNotFoundError, NotADirectoryError:
        return PathKind.DIRECTORY, False
    except OSError:
        # A database typically closes its directory to other users.
        return PathKind.DIRECTORY, True


def _is_as_created(path: str, modified_s: float) -> bool:
    """A container can write to a mounted file only in place, so it has not used one that is as old as its contents."""
    try:
        # conda-forge's Python lacks `os.statx`.
        created_s = float(subprocess.check_output(("stat", "--format=%.3W", path), env={"LC_ALL": "C"}, text=True))
    except OSError, subprocess.CalledProcessError, ValueError:
        return False
    # The `stat` of uutils prints whole seconds.
    rounding_s = 1 if created_s.is_integer() else 0
    # It is 0 on a file system that does not record it.
    return created_s > 0 and modified_s < created_s + rounding_s + CREATION_S
