"""Watches the volumes and paths that this host has claimed, for `core.compose.claimed_storage`.

Volumes are listed once for each connection to Docker, and then followed by their events alone. A later list could show
that a volume is gone before its event does, and a deliberate deletion would look like a loss.
"""

from __future__ import annotations

import asyncio
import os
import stat
from collections.abc import Callable, Iterable

from adapters.shared.docker.container import DockerContainer
from adapters.shared.docker.storage import GENERATED_NAME, PLACEHOLDERS
from core.compose.claimed_storage import source_of
from core.containers.description import ANONYMOUS, Sighting

REMEMBERED_MAX = 4096
"""The volumes whose last event is remembered, and the anonymous ones whose service is. A CI host churns thousands."""
INSPECTION_S = 1.0
"""How long a dying disk may delay the report."""
RUNTIME_SUFFIXES = (".pid", ".lock")
"""A service deletes such files when it stops, as it does its sockets. At a shutdown, the agent cannot see that."""


class StorageWatch:
    """What the agent has seen of volumes and paths since it started."""

    def __init__(self) -> None:
        self.on_change: Callable[[], None] = lambda: None
        """Called after each change, before the next event can undo it."""
        self.has_news = asyncio.Event()
        """Set when Compose is at work, so that the files and paths are worth reading more often."""
        self.paths: tuple[str, ...] = ()
        """Those to read."""
        self._volumes: dict[str, None] | None = None
        """None while Docker is not connected."""
        self._witnessed: dict[str, bool] = {}
        """The volumes that were created or removed during this connection, with whether that was a first creation."""
        self._anonymous: dict[str, str] = {}
        """The names of anonymous volumes, by source. They outlast their containers."""
        self._path_states: dict[str, Sighting] = {}
        self._reading = asyncio.Lock()
        self._inspection: asyncio.Future[list[Sighting]] | None = None

    def listed(self, volumes: Iterable[str] | None) -> None:
        """Start over with Docker's volumes; None if Docker does not respond."""
        self._volumes = None if volumes is None else dict.fromkeys(volumes)
        self._witnessed.clear()
        self.on_change()

    def volume_changed(self, name: str, *, exists: bool) -> None:
        """Handle an event. Docker also reports `create` for a volume that exists."""
        if self._volumes is None or (exists and name in self._volumes):
            return
        if exists:
            self._volumes[name] = None
        else:
            self._volumes.pop(name, None)
        is_first = self._witnessed.pop(name, None) is None
        self._witnessed[name] = exists and is_first
        if len(self._witnessed) > REMEMBERED_MAX:
            del self._witnessed[next(iter(self._witnessed))]
        self.on_change()

    def inspected(self, container: DockerContainer) -> None:
        """Learn the anonymous volumes of a Compose service."""
        if not container.compose_service:
            return
        for mount in (mount for mount in container.mounts if GENERATED_NAME.fullmatch(mount.name)):
            source = source_of(container.compose_project, container.compose_service, ANONYMOUS + mount.destination)
            self._anonymous.pop(source, None)
            self._anonymous[source] = mount.name
        while len(self._anonymous) > REMEMBERED_MAX:
            del self._anonymous[next(iter(self._anonymous))]

    async def read_paths(self) -> None:
        """Read the paths again. While that blocks, they keep their last state, and no further thread starts."""
        if not self.paths and not self._path_states:
            return
        async with self._reading:
            if self._inspection is not None and not self._inspection.done():
                return
            self._inspection = asyncio.ensure_future(asyncio.to_thread(_inspect, self.paths))
            self._inspection.add_done_callback(self._paths_read)
            await asyncio.wait([self._inspection], timeout=INSPECTION_S)

    def sightings(self, sources: Iterable[str]) -> tuple[Sighting, ...] | None:
        """Return the state of those sources of which it is known; None while Docker is not connected."""
        if self._volumes is None:
            return None
        sightings = []
        for source in sources:
            name = self._anonymous.get(source, source)
            exists, is_witnessed = name in self._volumes, name in self._witnessed
            if source in self._path_states:
                sightings.append(self._path_states[source])
            elif "/" not in source or exists or is_witnessed:
                # A service gets a new anonymous volume after each `down`, so an absent one is not missing.
                is_new = self._witnessed.get(source, False)
                sightings.append(Sighting(source, exists, is_witnessed, is_new=is_new))
        return tuple(sightings)

    def _paths_read(self, inspection: asyncio.Future[list[Sighting]]) -> None:
        if not inspection.cancelled():
            self._path_states = {sighting.source: sighting for sighting in inspection.result()}
            self.on_change()


def _inspect(paths: Iterable[str]) -> list[Sighting]:
    return list(map(_sighting_of, paths))


def _sighting_of(path: str) -> Sighting:
    try:
        status = os.stat(path)
        if not stat.S_ISDIR(status.st_mode):
            return Sighting(path, status.st_size > 0, inode=status.st_ino)
        with os.scandir(path) as entries:
            return Sighting(path, any(map(_is_lasting, entries)), inode=status.st_ino)
    except (FileNotFoundError, NotADirectoryError):
        return Sighting(path, False)
    except (OSError, ValueError):
        # As for the command, a path that cannot be read has files.
        return Sighting(path, True)


def _is_lasting(entry: os.DirEntry[str]) -> bool:
    is_special = not (entry.is_symlink() or entry.is_file() or entry.is_dir())
    return not (is_special or entry.name in PLACEHOLDERS or entry.name.endswith(RUNTIME_SUFFIXES))
