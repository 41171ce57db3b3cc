"""A machine whose Docker (`compose_model.py`) has disks, restart policies, and the plugin.

Every service has `restart: unless-stopped`. The order of a start is that of Docker 20.10, 28 or 29.
"""

import contextlib
import random
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Protocol

from adapters.shared.command_line import Failure
from adapters.tools.compose.stored import Contents, Stored
from tests.laws.compose_agent import Agent
from tests.laws.compose_disks import Directory, Disks
from tests.laws.compose_model import NETWORK, Container, ModelHost

JUNK = 0
"""The version of the files that a service creates when it finds none."""
NO_NETWORK = "cannot join network"


@dataclass(eq=False)
class Instance(Container):
    """A container with what Docker and the kernel keep about it."""

    id: str = ""
    service: str = ""
    created_ms: int = 0
    started_ms: int = 0
    is_on_weavenet: bool = False
    has_lost_network: bool = False
    """Docker 29 has deleted the network from its settings, so it would start without any."""
    restarts: bool = False
    """Its restart policy starts it at the next boot."""
    is_wanted: bool = False
    """The operator has started it, or has tried to, and has not stopped it since."""
    has_run: bool = False
    error: str = ""
    """Why its last start has failed."""
    mounted: Directory | None = None
    endpoint: str = ""
    cidr: str = ""

    @property
    def lacks_network(self) -> bool:
        """Whether its last start has failed for a reason that has nothing to do with data."""
        return self.error.startswith(NO_NETWORK)


class Observer(Protocol):
    """Learns what happens to the containers."""

    def started(self, machine: Machine, container: Instance, *, was_asked: bool) -> None:
        """A container executes its first instruction, with or without the plugin's consent."""

    def refused(self, machine: Machine, container: Instance, why: str) -> None:
        """The plugin refuses a start."""

    def stopping(self, machine: Machine, container: Instance) -> None:
        """The agent stops a container, which still runs."""


@dataclass(eq=False, kw_only=True)
class Machine(ModelHost):
    """One installation of an operating system."""

    observer: Observer
    chance: random.Random
    has_docker_28: bool
    """Otherwise it has 20.10, which does not let the plugin identify a container during a boot."""
    has_docker_29: bool
    """It is like 28, but takes its network from a container that the plugin refuses."""
    refused_endpoints: dict = field(default_factory=dict)
    """The agent's file of that name."""
    agent: Agent = field(init=False)
    by_service: dict[str, Instance] = field(default_factory=dict)
    disks: Disks
    engine: str
    """The ID of its Docker."""
    is_cut_off: bool = False
    applied_ms: int = 0
    """When the host's file was last changed."""
    backup: tuple[Contents | None, Stored, set[str]] | None = None
    """The host's file, `weave.yaml` and the known disks in weavenet's backup. The simulator keeps the journal's."""

    __eq__, __hash__ = object.__eq__, object.__hash__

    @property
    def docker_version(self) -> str:
        return "29" if self.has_docker_29 else "28" if self.has_docker_28 else "20.10"

    @property
    def running(self) -> list[Instance]:
        return [container for container in self.by_service.values() if container.is_running]

    def is_placed_here(self, service: str) -> bool:
        return self.contents is not None and service in self.contents.applied.here

    def save(self, overrides: tuple[Contents, bool]) -> None:
        if overrides != (self.contents, self.is_unfinished):
            self.applied_ms = self.agent.tick_ms()
        super().save(overrides)

    def __call__(self, files: Sequence[str], verb: str, *args: str) -> None:
        """Also replace a network that has another driver, as Compose does. Raises: Failure."""
        is_valid = len(files) == 1 or all(name in self.sources for name in self.contents.services)
        if verb == "up" and is_valid and self.network and (self.network.driver == "bridge") != (len(files) == 1):
            self._stop(list(self.sources))
            if self.running:
                raise Failure(f"the network {NETWORK} has active endpoints")
            self.network = None
        super().__call__(files, verb, *args)

    def create_volume(self, name: str) -> None:
        self.volumes.add(name)
        self.disks.create(name)
        self.agent.volume_changed(name)

    def remove_volume(self, name: str) -> None:
        self.volumes.remove(name)
        self.disks.remove(name)
        self.agent.volume_changed(name)

    def lose_power(self) -> None:
        self.is_on = False
        for container in self.running:
            container.is_running, container.mounted, container.endpoint, container.cidr = False, None, "", ""

    def restart_containers(self) -> None:
        """Apply the restart policies, as Docker does before its API responds."""
        containers = [container for container in self.by_service.values() if container.restarts]
        for container in self.chance.sample(containers, len(containers)):
            with contextlib.suppress(Failure):
                self._run(container, asks=self.has_docker_28)

    def stop_for_agent(self, ident: str) -> None:
        for container in (it for it in self.running if it.id == ident):
            self.observer.stopping(self, container)
            self._halt(container)

    def start_for_agent(self, ident: str) -> None:
        for container in [it for it in self.by_service.values() if it.id == ident and not it.is_running]:
            with contextlib.suppress(Failure):
                self._run(container, asks=True)

    def _up(self, service: str, options: Sequence[str]) -> None:
        old = self.by_service.get(service)
        is_outdated = old is not None and old.network_id != self.network.id
        super()._up(service, [*options, *["--force-recreate"] * is_outdated])

    def _create(self, service: str, storage: str) -> None:
        if service in self.by_service:
            self._remove(service)
        if storage and not storage.startswith("/"):
            self.create_volume(storage)
        container = self.by_service[service] = Instance(self.sources[service], storage, self.network.id)
        container.id, container.service = f"{self.chance.getrandbits(256):064x}", service
        container.created_ms, container.is_on_weavenet = self.agent.tick_ms(), self.network.driver != "bridge"
        self.agent.inspect(container)

    def _start(self, service: str) -> None:
        self.by_service[service].is_wanted = True
        self._run(self.by_service[service], asks=True)

    def _stop(self, services: Sequence[str]) -> None:
        for container in (self.by_service[name] for name in services if name in self.by_service):
            # Docker ignores a stop of a container that does not run.
            if container.is_running:
                container.is_wanted = False
                self._halt(container)

    def _remove(self, service: str) -> Instance:
        self._stop([service])
        container = self.by_service.pop(service)
        self.agent.removed(container)
        return container

    def _run(self, container: Instance, *, asks: bool) -> None:
        """Raises: Failure."""
        if self.network is None or self.network.id != container.network_id:
            self._fail(container, f"{NO_NETWORK}: it was removed")
        if self.has_docker_28 and container.storage:
            self.disks.create(container.storage)
        joins = container.is_on_weavenet and not container.has_lost_network
        asks = asks and joins
        if joins and (why := self.agent.attach(container)):
            self._fail(container, f"{NO_NETWORK}: {why}")
        if asks and (why := self.agent.join(container)):
            self.observer.refused(self, container, why)
            container.has_lost_network = self.has_docker_29
            self._fail(container, why)
        container.mounted = self.disks.create(container.storage) if container.storage else None
        container.is_running = container.restarts = container.has_run = True
        container.error, container.started_ms = "", self.agent.tick_ms()
        self.observer.started(self, container, was_asked=asks)
        # A database initialises an empty directory at once, and may be faster than the agent.
        if container.is_writer and container.mounted.version is None and self.chance.random() < 0.5:
            container.mounted.version = JUNK
        self.agent.started(container)

    def _fail(self, container: Instance, why: str) -> None:
        container.error = why
        self.agent.detach(container)
        self.agent.inspect(container)
        raise Failure(why)

    def _halt(self, container: Instance) -> None:
        container.is_running, container.restarts, container.mounted = False, False, None
        self.agent.detach(container)
        self.agent.inspect(container)

    def _document(self, service: str, container: Instance) -> dict:
        document = super()._document(service, container)
        started_at = "2027-01-01T00:00:00Z" if container.has_run else "0001-01-01T00:00:00Z"
        document["State"] |= {"Error": container.error, "StartedAt": started_at}
        return document | {"Id": container.id}
