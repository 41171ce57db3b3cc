"""The disks of one modelled machine: a root file system, which also has Docker's volumes, and a data disk."""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import PurePath

from tests.laws.compose_model import READ_ONLY

DISK = "/mnt/disk"
"""The mount point of the data disk."""
TOP_INODE, FIRST_INODE = 2, 12
"""As on ext4, where every new file system assigns the same numbers."""


@dataclass(eq=False)
class Directory:
    """A directory or a volume. A container keeps the one that it has mounted, whatever happens to its path."""

    inode: int
    birth: int
    version: int | None = None
    """Which state of a service's data its files are; None without files."""


class FileSystem:
    """Directories by their path on the machine, and volumes by name."""

    def __init__(self, top: str, births: Iterator[int]) -> None:
        self.directories = {top: Directory(TOP_INODE, next(births))}
        self._births, self._inodes = births, itertools.count(FIRST_INODE)

    def create(self, source: str) -> Directory:
        if source not in self.directories:
            self.directories[source] = Directory(next(self._inodes), next(self._births))
            if source.startswith("/"):
                self.create(str(PurePath(source).parent))
        return self.directories[source]


class Disks:
    """A source is the path of a directory, or the name of a volume."""

    def __init__(self, births: Iterator[int]) -> None:
        """`births` are the times at which directories are created, on any machine."""
        self._births = births
        self._root = FileSystem("/", self._births)
        self._root.create(DISK)
        self.data_disk = FileSystem(DISK, self._births)
        self.mounted: FileSystem | None = self.data_disk

    @property
    def lacks_data_disk(self) -> bool:
        return self.mounted is not self.data_disk

    def mount_blank_disk(self) -> None:
        self.mounted = FileSystem(DISK, self._births)

    def find(self, source: str) -> Directory | None:
        return self._file_system(source).directories.get(source)

    def create(self, source: str) -> Directory:
        """Return a directory, as `mkdir -p` leaves it."""
        return self._file_system(source).create(source)

    def remove(self, source: str) -> None:
        """Remove a directory with all that is in it. The top directory of a disk is only emptied."""
        directories = self._file_system(source).directories
        for path in self.tree(source):
            if path == DISK:
                directories[path].version = None
            else:
                del directories[path]

    def tree(self, source: str) -> dict[str, Directory]:
        """Return a directory and those inside it, by path."""
        return {path: it for path, it in self._file_system(source).directories.items() if contains(source, path)}

    def has_files(self, source: str) -> bool:
        """Return whether a directory has any entry."""
        return self.version(source) is not None or len(self.tree(source)) > 1

    def version(self, source: str) -> int | None:
        directory = self.find(source)
        return directory and directory.version

    def _file_system(self, source: str) -> FileSystem:
        return self.mounted if self.mounted and contains(DISK, source) else self._root


def overlap(one: str, other: str) -> bool:
    """Return whether two services see some of the same files, given what they mount."""
    one, other = one.removesuffix(READ_ONLY), other.removesuffix(READ_ONLY)
    return bool(one and other) and (contains(one, other) or contains(other, one))


def contains(outer: str, inner: str) -> bool:
    """Return whether two sources are the same, or the second is inside the first."""
    return inner == outer or inner.startswith(f"{outer}/")
