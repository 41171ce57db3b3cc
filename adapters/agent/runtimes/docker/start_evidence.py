"""Gathers what `core.compose.start_rule` needs to know about a container of a placed project, as it starts or stops."""

import asyncio
import contextlib
from dataclasses import replace
from datetime import datetime
from functools import partial

from adapters.agent.runtimes.docker import path_sightings
from adapters.agent.runtimes.docker.declaration_files import DeclarationWatch
from adapters.agent.runtimes.docker.storage_watch import StorageWatch
from adapters.shared.docker.client import Docker
from adapters.shared.docker.container import DockerContainer, Mount
from adapters.shared.docker.describer import is_running
from adapters.shared.docker.storage import Directories
from core.containers.description import Description
from core.defaults import COMPOSE_WORKING_DIR


class StartEvidence:
    """Completes descriptions. The placement and the paths are read again first, so no verdict is based on old ones."""

    def __init__(self, docker: Docker, declarations: DeclarationWatch, storage: StorageWatch) -> None:
        self._docker, self._declarations, self._storage = docker, declarations, storage
        self._directory_lock = asyncio.Lock()
        self._paths: dict[str, list[str]] = {}
        """The claimed paths of each container that was not yet seen to be removed, by its ID."""

    @property
    def containers(self) -> list[str]:
        """The IDs of the containers of placed projects."""
        return list(self._paths)

    async def completed(self, description: Description, container: DockerContainer, directory: str) -> Description:
        """Return a description with its storage. Docker is asked for its data `directory` if that is empty."""
        paths = self._declarations.paths_of(description.project, description.service)
        if paths is None:
            return description
        self._paths[container.id] = paths
        directories = Directories(container.labels.get(COMPOSE_WORKING_DIR, "/"), directory or await self._directory())
        mounts = list(filter(_may_hold_data, container.mounts))
        await self._storage.read_paths(paths)
        identities = await asyncio.gather(*(self._storage_of(mount, directories) for mount in mounts))
        storage = {identity: mount for identity, mount in zip(identities, mounts, strict=True) if identity}
        return replace(
            description,
            storage=tuple(storage),
            covered=tuple([path for path in storage if await self._is_covered(path, storage[path], container)]),
            created_ms=_created_ms(container),
            has_restart_policy=container.has_restart_policy,
        )

    async def removed(self, container: str) -> None:
        """Read the paths of a removed container. One that it emptied as it stopped would otherwise count as lost."""
        await self._storage.read_paths(self._paths.pop(container, ()))

    async def _directory(self) -> str:
        """The client remembers the first response, which is slow."""
        async with self._directory_lock:
            return await self._docker.directory()

    async def _storage_of(self, mount: Mount, directories: Directories) -> str | None:
        reader = partial(path_sightings.storage_of, mount, directories)
        return await self._storage.disks.read(mount.source or mount.name, reader)

    async def _is_covered(self, path: str, mount: Mount, container: DockerContainer) -> bool:
        former = self._storage.former_directory(path)
        if not former or not is_running(container):
            return False
        mounted = f"/proc/{container.state.pid}/root{mount.destination}"
        reader = partial(path_sightings.covered_directory, path, mounted, former)
        if directory := await self._storage.disks.read(path, reader):
            self._storage.covers(path, directory)
        return bool(directory)


def _may_hold_data(mount: Mount) -> bool:
    """The mount point of a container such as rclone or mergerfs is bare until that container has started."""
    return mount.is_writable and mount.kind in ("bind", "volume") and not mount.is_shared


def _created_ms(container: DockerContainer) -> int:
    """The list of containers, which stands in for unreadable files, has no such time."""
    with contextlib.suppress(ValueError):
        return int(1000 * datetime.fromisoformat(container.created_at).timestamp())
    return 0
