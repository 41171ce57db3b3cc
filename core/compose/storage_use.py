"""Joins what the agent sees of the claimed storage with the containers that run, for `core.compose.claimed_storage`."""

from collections.abc import Collection

from core.compose import claimed_storage
from core.compose.claimed_storage import Use
from core.compose.claims import ClaimId, DataClaim
from core.containers.description import ANONYMOUS, STOPPED, UNKNOWN, Description, Sighting
from core.containers.tracker import Tracker
from core.context import Context
from core.events import ContainerStarted, ProjectsDeclared
from core.facts.keys import read_container_key, read_local_container_key
from core.facts.types import ContainerRecord, LocalContainerRecord

Service = tuple[str, str]
"""A project and one of its services."""


class StorageUse:
    """The storage of this host's claims, and the containers that use it."""

    def __init__(self, context: Context, tracker: Tracker) -> None:
        self._tracker = tracker
        self.sightings: dict[str, Sighting] = {}
        self.has_docker = False
        """Docker is watched, so volumes are sighted too, and no start is missed."""
        self._claimed: dict[Service, tuple[str, ...]] = {}
        """The storage that this host's files claim."""
        self._running: dict[str, Service] = {}
        """By the container's ID."""
        self._starting: dict[str, Description] = {}
        """Those of them that were not described since their start, with the description of their previous run."""
        self._undescribed = _published_as_running(context)
        """The containers that ran under the previous agent, until Docker describes them."""
        self._with_storage: dict[ClaimId, list[str]] = {}
        """The containers of each watched claim that have been running since none of its storage was missing."""

    def declared(self, event: ProjectsDeclared) -> None:
        """Take the state of the storage."""
        self._claimed = {(item.project, it.service): it.storage for item in event.projects for it in item.claims}
        self.sightings = {sighting.source: sighting for sighting in event.storage or ()}
        self.has_docker = event.storage is not None and event.has_volumes
        if not self.has_docker:
            self._with_storage.clear()

    def container_started(self, event: ContainerStarted) -> None:
        """End a container's previous run, which Docker may never describe as stopped."""
        ident, container = event.container, self._tracker.containers.get(event.container)
        if container and container.description and container.description.service:
            self._running[ident] = self._service_of(container.description)
            self._starting[ident] = container.description
        for containers in self._with_storage.values():
            if ident in containers:
                containers.remove(ident)

    def follow_containers(self) -> bool:
        """Return whether a service has started or stopped. O(changed containers)."""
        has_changed = False
        for ident in self._tracker.changed:
            container = self._tracker.containers.get(ident)
            description = container and container.description
            if description is not None and description is self._starting.get(ident):
                # Reading its paths has made it count as changed.
                continue
            before = self._running.pop(ident, None)
            has_changed |= self._starting.pop(ident, None) is not None
            is_described = description is not None and description.state != UNKNOWN
            if description and is_described and description.service and description.state != STOPPED:
                self._running[ident] = self._service_of(description)
            if is_described or container is None:
                has_changed |= self._undescribed.pop(ident, None) is not None
            has_changed |= self._running.get(ident) != before
        return has_changed

    def keep_only(self, claims: Collection[ClaimId]) -> None:
        """Forget all other claims."""
        self._with_storage = {claim_id: it for claim_id, it in self._with_storage.items() if claim_id in claims}

    def observed(self, claim: DataClaim) -> DataClaim:
        """Return an own claim in its next state."""
        if claim.is_ended:
            return claim
        if claim.id not in self._with_storage:
            claim = claimed_storage.resumed(claim, self.sightings)
        running = self.containers_of(claim)
        with_storage = [ident for ident in self._with_storage.get(claim.id, ()) if ident in running]
        use = Use(claim.storage if running else self._in_use(), has_started=len(running) > len(with_storage))
        claim = claimed_storage.observed(claim, self.sightings, use)
        if self.has_docker:
            is_intact = self.is_sighted(claim) and claim.missing == claim.emptied
            described = [ident for ident in running if ident not in self._starting]
            self._with_storage[claim.id] = described if is_intact else with_storage
        return claim

    def had_storage(self, claim: DataClaim, ident: str) -> bool:
        """Return whether a running container got all storage of a claim, whatever has happened to the paths since."""
        return ident in self._with_storage.get(claim.id, ())

    def is_sighted(self, claim: DataClaim) -> bool:
        """Return whether the state of all storage is known, apart from anonymous volumes, which may be detached."""
        seen = claimed_storage.sighted(claim, self.sightings)
        return all(identity in seen or identity.startswith(ANONYMOUS) for identity in claim.storage)

    def containers_of(self, claim: DataClaim) -> list[str]:
        """Return the running containers of a claim's service."""
        own = claim.project, claim.service
        return [ident for ident, it in self._running.items() if it == own or self._mounts_storage_of(ident, claim)]

    def running_with_data(self, project: str) -> list[Description]:
        """Return a project's running containers that mount data."""
        containers = (self._tracker.containers.get(ident) for ident, it in self._running.items() if it[0] == project)
        return [it.description for it in containers if it and it.description and it.description.storage]

    def _service_of(self, container: Description) -> Service:
        """A service without a claim, as after a rename, counts as that whose storage it mounts."""
        own = container.project, container.service
        sharing = (it for it, storage in self._claimed.items() if any(name in storage for name in container.storage))
        return own if own in self._claimed else next((it for it in sharing if it[0] == container.project), own)

    def _mounts_storage_of(self, ident: str, claim: DataClaim) -> bool:
        """Return whether a running container, whose service no file claims, mounts some of a claim's storage.

        `_service_of` knows only the claims in this host's files, and a reinstalled host has others from its peers.
        """
        service, container = self._running[ident], self._tracker.containers.get(ident)
        if service[0] != claim.project or service in self._claimed or not (container and container.description):
            return False
        return any(name in claim.storage for name in container.description.storage)

    def _in_use(self) -> tuple[str, ...]:
        """Return the storage of all running services. Several may share a directory, such as a queue of files."""
        services = (*self._running.values(), *self._undescribed.values())
        return tuple(identity for service in services for identity in self._claimed.get(service, ()))


def _published_as_running(context: Context) -> dict[str, Service]:
    facts, me = context.facts, context.me
    records: dict[str, ContainerRecord | LocalContainerRecord] = {}
    records.update((read_container_key(key), record) for key, record in facts.of(me, ContainerRecord))
    records.update((read_local_container_key(key), record) for key, record in facts.of(me, LocalContainerRecord))
    return {ident: (it.project, it.service) for ident, it in records.items() if it.service and it.state != STOPPED}
