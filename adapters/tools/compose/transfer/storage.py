"""Describes the storage of a transfer, and has the checks that both hosts apply to it. It performs no I/O."""

import itertools
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum
from pathlib import PurePath
from typing import Protocol

from adapters.shared.docker.container import DockerContainer
from adapters.shared.docker.storage import Directories, is_monitored
from adapters.tools.compose.data import Storage, host_path

COPY_MANUALLY = "see 'Copy the data manually' in docs/how-to/compose-storage.md"


class Content(Enum):
    """What a volume or a path holds."""

    MISSING = "missing"
    EMPTY = "empty"
    """A directory that has at most placeholders, such as `.gitkeep`."""
    DIRECTORY = "directory"
    FILE = "file"
    OTHER = "other"


@dataclass(frozen=True, slots=True)
class Inspection:
    """The state of a volume or a path, as the root user of a container sees it."""

    content: Content
    size_bytes: int = 0
    free_bytes: int = 0
    file_system: str = ""
    """Identifies the file system that holds it, or would hold it."""
    inode: str = ""
    """Its inode number and change time, which are equal on two hosts that share the disk."""
    owner: str = ""
    mode: str = ""
    placeholders: tuple[str, ...] = ()
    inner_mounts: tuple[str, ...] = ()
    """The mount points inside it."""


class Reader(Protocol):
    """Looks at this host's storage. A digest is costly, so a plan requests only those that it needs."""

    def inspect(self, storage: Storage) -> Inspection:
        """Describe storage, which need not exist."""

    def digest(self, storage: Storage) -> str:
        """Return the digest of its contents."""


def uncopyable(inspected: Sequence[tuple[Storage, Inspection]], directories: Directories) -> Iterator[str]:
    """Yield why some storage cannot be copied as independent archives."""
    for storage, inspection in inspected:
        if PurePath(directories.project).is_relative_to(host_path(storage, directories)):
            yield f"the {storage} contains the project itself: add ':ro' if it is only read, or {COPY_MANUALLY}"
        if inspection.inner_mounts:
            yield f"the {storage} has a nested mount at {inspection.inner_mounts[0]}: {COPY_MANUALLY}"
        if inspection.content is Content.OTHER:
            yield f"{storage.source} is neither a directory nor a regular file: {COPY_MANUALLY}"
    for (inner, _), (outer, _) in itertools.permutations(inspected, 2):
        if host_path(inner, directories).is_relative_to(host_path(outer, directories)):
            yield f"the {inner} is nested in the {outer}: {COPY_MANUALLY}"


def users_of(
    storage: Storage, containers: Iterable[DockerContainer], directories: Directories, *, only_writers: bool = False
) -> list[str]:
    """Return the names of the containers that mount the storage or a part of it.

    A mount of a parent directory does not count, because monitoring tools and stack managers have those.
    """
    path = host_path(storage, directories)
    return [
        container.name
        for container in containers
        for mount in container.mounts
        if mount.name == storage.source or PurePath(mount.source).is_relative_to(path)
        if not only_writers or (mount.is_writable and container.state.is_running)
    ]


def readers_of(storage: Storage, containers: Sequence[DockerContainer], directories: Directories) -> list[str]:
    """Return the names of the containers that see the storage, also through a parent directory, as backups do."""
    parents = [str(it) for it in host_path(storage, directories).parents if not is_monitored(it, directories)]
    above = [container.name for container in containers if any(it.source in parents for it in container.mounts)]
    return [*users_of(storage, containers, directories), *above]


def megabytes(size_bytes: float) -> str:
    """Format a size for a message."""
    return f"{size_bytes / 1e6:,.1f} MB"
