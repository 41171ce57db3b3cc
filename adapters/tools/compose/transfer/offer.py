"""Decides what the source sends, or why it refuses. It changes nothing, and sees storage only through a `Reader`."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from adapters.shared.command_line import Failure
from adapters.shared.docker.container import DockerContainer
from adapters.tools.compose import data
from adapters.tools.compose.data import Kind, Storage
from adapters.tools.compose.project import listed
from adapters.tools.compose.risks import Risk
from adapters.tools.compose.steps import StopServices
from adapters.tools.compose.transfer.checks import Side, doubts, refuse
from adapters.tools.compose.transfer.containers import is_placeholder
from adapters.tools.compose.transfer.messages import Offer, OfferedService, OfferedStorage
from adapters.tools.compose.transfer.record import Record, SavedContainer
from adapters.tools.compose.transfer.stopping import stop_steps
from adapters.tools.compose.transfer.storage import (
    COPY_MANUALLY,
    Content,
    Inspection,
    Reader,
    readers_of,
    uncopyable,
    users_of,
)
from adapters.tools.compose.whereabouts import Whereabouts

Mounts = Sequence[tuple[str, Storage]]
"""Each with its service."""


@dataclass(frozen=True, slots=True)
class Departure:
    """The source's part of a move."""

    offer: Offer
    storage: Sequence[Storage]
    """In the order of the offer."""
    record: Record
    warnings: Sequence[str]
    stops: Sequence[StopServices]
    risks: Sequence[Risk] = ()
    """Those of the copy, beyond the risks of the placement."""


def plan_departure(side: Side, reader: Reader, command: str) -> Departure:
    """Plan the move of all services with files that leave this host for the other. Raises: Failure."""
    services = leaving_services(side)
    all_mounts = [(name, storage) for name in services for storage in _storage_of(side, name)]
    mounts = [(name, storage) for name, storage in all_mounts if storage.source]
    warnings = [_detached(name, storage) for name, storage in all_mounts if not storage.source]
    if not mounts and not any(_has_other_files(side, name) for name in services):
        refuse((*warnings, f"this host has no data of {listed(services)} to send: use --force instead of --send-to"))
    distinct = {storage.source: storage for _, storage in mounts}.values()
    inspected = dict(_inspected(storage, reader) for storage in distinct)
    refuse(_obstacles(side, services, mounts, inspected))

    is_released = side.record is not None and side.record.is_released(side.situation.applied)
    offer = Offer(
        words=tuple(side.plan.contents.stored.placement),
        services=tuple(_offered_service(side, name) for name in services),
        storage=tuple(
            OfferedStorage(
                name=str(storage),
                mounts=tuple((name, it.target) for name, it in mounts if it.source == storage.source),
                is_file=storage.kind is Kind.FILE,
                size_bytes=inspection.size_bytes,
                inode=inspection.inode,
                digest=reader.digest(storage) if storage.kind is Kind.FILE or _is_suspended(side) else "",
            )
            for storage, inspection in inspected.items()
        ),
        architecture=side.architecture,
        is_released=is_released,
        notes=tuple(side.plan.notes),
    )
    containers = sorted(side.containers_of(*services), key=lambda container: container.started_at)
    saved = tuple(_saved(container, side.record) for container in containers)
    record = Record(command, side.other.peer, tuple(services), tuple(mounts), saved)
    risks = list(_readers_left_behind(side, list(inspected)))
    return Departure(offer, list(inspected), record, warnings, list(stop_steps(side, record)), risks)


def leaving_services(side: Side) -> list[str]:
    """Return the services that move, if this host has their current data. Raises: Failure."""
    services = _leaving(side)
    refuse((*doubts(side, services), *_outdated(side, services)))
    return services


def _leaving(side: Side) -> list[str]:
    """Return the services with files that move, and their sidecars, which must stop and start with them."""
    me, target, record = side.situation.me, side.other.name, side.record
    placed_there = [name for name, hosts in side.plan.contents.applied.placement.items() if hosts == [target]]
    if record is not None:
        if record.target_peer != side.other.peer or not set(record.services) <= set(placed_there):
            raise Failure("an earlier move comes first; see 'If a move fails' in docs/how-to/compose-storage.md")
        return list(record.services)
    found = {evidence.service: evidence for evidence in side.plan.found}
    with_data = [name for name in placed_there if name in found and _has_current_data(found[name], me)]
    readers = [name for name in placed_there if name not in found and _moves_with_other_files(side, name)]
    if not with_data and not readers:
        raise Failure(
            f"this placement moves no data from {me} to {target}: run this on the host that has the service, or "
            "without --send-to if it has already moved"
        )
    return [name for name in placed_there if {name, *side.project.owners(name)}.intersection((*with_data, *readers))]


def _outdated(side: Side, services: Sequence[str]) -> Iterator[str]:
    """Yield why this host's storage is not what the services last used. Its copy would replace the real data."""
    me, target = side.situation.me, side.other.name
    # The target of an unfinished move may already have taken the claim.
    for evidence in (it for it in side.plan.found if it.service in services and side.record is None):
        own = [claim for claim in evidence.claims if claim.host == me]
        if lost := listed(identity for claim in own for identity in claim.missing):
            yield (
                f"{evidence.service} has lost its data in {lost}: first run 'weave compose-up' here, which shows how "
                "to restore a backup, or to accept the present data"
            )
        if not own and any(claim.host == target and claim.has_data for claim in evidence.claims):
            yield f"{target} has newer data of {evidence.service}: run this without --send-to"


def _has_current_data(evidence: Whereabouts, me: str) -> bool:
    if evidence.applied:
        # A container that has bypassed the placement has outdated data.
        return me in evidence.applied
    return me in evidence.with_container | evidence.stored or evidence.has_files_here


def _moves_with_other_files(side: Side, service: str) -> bool:
    """Return whether a service without data leaves this host, and needs files that the target may lack."""
    applied, target = side.situation.applied, side.other.name
    if any(replica.host == target for replica in side.situation.replicas.get(service, ())):
        return False
    if applied is None:
        return bool(side.containers_of(service)) and _has_other_files(side, service)
    is_leaving = service in applied.here and target not in applied.placement[service]
    return is_leaving and _has_other_files(side, service)


def _has_other_files(side: Side, service: str) -> bool:
    project, situation = side.project, side.situation
    reads_files = any(it.is_here or it.kind is Kind.FILE for it in data.read_only(project, service, situation))
    return reads_files or bool(data.shares(project, service, situation))


def _readers_left_behind(side: Side, moving: Sequence[Storage]) -> Iterator[Risk]:
    """A backup would keep succeeding, with today's data. `overlaps.py` covers the project's own services."""
    others = [container for container in side.containers if container.compose_project != side.project.name]
    for storage in moving:
        if readers := listed(readers_of(storage, others, side.situation.directories)):
            text = f"{readers} would keep reading the abandoned copy of the {storage}"
            advice = f"Move such a job to {side.other.name}. If it does not need that data, remove it during the move."
            yield Risk(text, [advice])


def _is_suspended(side: Side) -> bool:
    """Return whether an interrupted move has left the services stopped, so that its copy may still be good."""
    if side.record is None:
        return False
    return not any(container.state.is_running for container in side.containers_of(*side.record.services))


def _storage_of(side: Side, service: str) -> list[Storage]:
    project, situation = side.project, side.situation
    if side.record is not None and not side.containers_of(service):
        return [storage for name, storage in side.record.mounts if name == service]
    storage = data.data_of(project, service, situation)
    if not project.services[service].volumes_from:
        return storage
    # What `volumes_from` has added moves with its owner.
    inherited = [item for owner in project.owners(service) for item in data.data_of(project, owner, situation)]
    return [item for item in storage if item not in inherited or item in data.declared(project, service, situation)]


def _detached(service: str, storage: Storage) -> str:
    return (
        f"{storage} is not copied, because no container of {service} has it: 'docker compose down' detaches "
        "anonymous volumes, which 'docker volume ls --filter dangling=true' then lists"
    )


def _inspected(storage: Storage, reader: Reader) -> tuple[Storage, Inspection]:
    """A path that the user cannot read has so far counted as a directory."""
    inspection = reader.inspect(storage)
    return replace(storage, kind=Kind.FILE) if inspection.content is Content.FILE else storage, inspection


def _obstacles(
    side: Side, services: Sequence[str], mounts: Mounts, inspected: Mapping[Storage, Inspection]
) -> Iterator[str]:
    directories = side.situation.directories
    yield from uncopyable(list(inspected.items()), directories)
    others = [container for container in side.containers if side.project.service_of(container) not in services]
    for storage, inspection in inspected.items():
        if inspection.content is Content.MISSING:
            yield f"this host does not have the {storage}: first apply the current placement here, or {COPY_MANUALLY}"
        if writers := listed(users_of(storage, others, directories, only_writers=True)):
            yield f"the {storage} is also in use by {writers}, which could write during the copy: stop that first"
    places = [(name, storage.target) for name, storage in mounts]
    for name, path in places:
        if places.count((name, path)) > 1:
            yield f"the containers of {name} each have their own data at {path}: {COPY_MANUALLY}"


def _offered_service(side: Side, name: str) -> OfferedService:
    service, image = side.project.services[name], side.situation.images.get(name)
    containers = [container for container in side.containers_of(name) if not is_placeholder(container)]
    reference, image_id = service.image, image.id if image else ""
    if containers:
        # The Compose file may have been edited since this image has written the data.
        image_id = containers[0].image
        if service.names_image and not containers[0].image_name.startswith("sha256:"):
            reference = containers[0].image_name
    with_data = [storage.target for storage in data.data_of(side.project, name, side.situation)]
    paths = (mount.destination for mount in service.mounts if mount.source in side.existing_paths)
    is_running = any(container.state.is_running for container in containers)
    return OfferedService(name, reference, image_id, is_running, tuple(it for it in paths if it not in with_data))


def _saved(container: DockerContainer, earlier: Record | None) -> SavedContainer:
    """An interrupted run may already have stopped the container, and disabled its restart policy."""
    for saved in earlier.containers if earlier else ():
        if saved.id == container.id:
            return replace(saved, was_running=saved.was_running or container.state.is_running)
    policy = container.restart_policy or "no"
    if policy == "on-failure":
        policy += f":{container.raw['HostConfig']['RestartPolicy'].get('MaximumRetryCount', 0)}"
    return SavedContainer(container.id, policy, container.state.is_running)
