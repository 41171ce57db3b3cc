"""Connects a container again to the network that Docker has taken from it because the agent refused its start.

Docker 29.0 to 29.9 delete a network from a container's settings when the driver fails `Join`, and the next start then
succeeds without that network. The settings are kept in a file, because Docker's API does not respond during a boot.

Source: moby, issue 51758, and `connectToNetwork` in daemon/container_operations.go.
"""

import asyncio
import json
from collections.abc import Collection
from pathlib import Path

from adapters.shared.atomic_file import atomic_update
from adapters.shared.docker.client import Docker, DockerError
from adapters.shared.docker.container import DockerContainer, Json
from adapters.shared.docker.networks import Join, settings_to_keep
from core.log_level import LogLevel, WriteLog

CONTAINERS_MAX = 1024
"""As many as a bridge has ports. The oldest refusal is forgotten first."""


class LostNetworks:
    """The settings of the endpoints whose last `Join` was refused."""

    def __init__(self, docker: Docker, file: Path, log: WriteLog) -> None:
        self._docker, self._file, self._log = docker, file, log
        self._settings = self._load()
        """By the IDs of the container and the network."""
        self._lock = asyncio.Lock()

    def __contains__(self, container: str) -> bool:
        """Return whether a container may have lost a network."""
        return container in self._settings

    def refused(self, join: Join, stored: DockerContainer) -> None:
        """Remember an endpoint before Docker gets the refusal. `docker network connect` has none to lose."""
        for key, settings in stored.networks.items():
            if join.is_on(key, settings):
                self._settings.setdefault(stored.id, {})[join.network_id] = settings_to_keep(stored.id, settings.raw)
                if len(self._settings) > CONTAINERS_MAX:
                    del self._settings[next(iter(self._settings))]
                self._store()

    def joined(self, join: Join) -> None:
        """Forget an endpoint that was allowed."""
        self._forget(join.container, join.network_id)

    def keep_only(self, containers: Collection[str]) -> None:
        """Forget the containers that were removed."""
        for container in [it for it in self._settings if it not in containers]:
            self.removed(container)

    def removed(self, container: str) -> None:
        """Forget a container."""
        if self._settings.pop(container, None) is not None:
            self._store()

    async def reconnect(self, container: str) -> None:
        """Give a container back what it has lost, once for each refusal. Raises: DockerError without a response."""
        if container not in self._settings:
            return
        async with self._lock:
            inspected = await self._docker.container(container)
            for network, settings in tuple(self._settings.get(container, {}).items()):
                details = await self._docker.network(network)
                if details is None:
                    self._forget(container, network)
                elif network not in inspected.networks and details["Name"] not in inspected.networks:
                    await self._connect(inspected, details, settings)

    async def _connect(self, container: DockerContainer, network: Json, settings: Json) -> None:
        what = f"{container.name} to the network {network['Name']}, which Docker took from it when it was refused"
        try:
            await self._docker.connect(container.id, network["Name"], settings)
        except DockerError as error:
            if not error.status:
                raise
            self._log(LogLevel.WARNING, f"cannot reconnect {what}: {error}; recreate the container")
        else:
            self._log(LogLevel.INFO, f"reconnected {what}")
        self._forget(container.id, network["Id"])

    def _forget(self, container: str, network: str) -> None:
        if self._settings.get(container, {}).pop(network, None) is None:
            return
        if not self._settings[container]:
            del self._settings[container]
        self._store()

    def _load(self) -> dict[str, dict[str, Json]]:
        try:
            stored = json.loads(self._file.read_bytes())
            return {ident: {network: {**it} for network, it in networks.items()} for ident, networks in stored.items()}
        except FileNotFoundError:
            return {}
        except (OSError, ValueError, TypeError, AttributeError) as error:
            self._log(LogLevel.WARNING, f"cannot read {self._file}, so refused containers may lack a network: {error}")
            return {}

    def _store(self) -> None:
        try:
            atomic_update({self._file: json.dumps(self._settings).encode() if self._settings else None})
        except OSError as error:
            text = f"cannot write {self._file}, so a refused container may lack its network after a boot"
            self._log(LogLevel.WARNING, f"{text}: {error.strerror}")
