"""Collects the evidence of where each service's data is. It performs no I/O; `moves.py` draws the conclusions.

The evidence is the network's claims, this host's containers, volumes and directories, the other hosts' containers, and
the placement that this host last applied or that `weave.yaml` has. A service that is new to this host inherits the
evidence of the services that have left the file and that it may succeed, because it may have been renamed.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import PurePath

from adapters.tools.compose import data, overlaps
from adapters.tools.compose.data import Kind, Storage
from adapters.tools.compose.identity import nickname_of, with_nicknames
from adapters.tools.compose.placement import place, services_in
from adapters.tools.compose.project import Project
from adapters.tools.compose.situation import RUNNING, Replica, Situation
from adapters.tools.compose.stored import DataRecord, Placement
from core.compose.claimed_storage import is_path
from core.compose.claims import DataClaim, standing
from core.compose.newest_placement import hosts_in

DEPARTED_MAX = 64
"""How many services that have left the file keep their `DataRecord`."""


@dataclass(frozen=True, slots=True)
class Whereabouts:
    """What this host knows about the data of one service. The sets are of hosts."""

    service: str
    former_names: tuple[str, ...]
    """The services that it may succeed."""
    storage: tuple[Storage, ...]
    """It may be empty, if only other hosts know of data."""
    containers: tuple[Replica, ...]
    """On all hosts, including this one."""
    applied: frozenset[str]
    """Where this host's last run placed it; empty if it is new to this host."""
    stored: frozenset[str]
    """Where `weave.yaml` places it, if this host has never applied a placement."""
    overruled: frozenset[str]
    """The other hosts whose containers this host's last run has accepted as not in use."""
    has_files_here: bool
    """It is new to this host's placement, but a volume or the files of a directory show that it may have run here."""
    claims: tuple[DataClaim, ...] = ()
    """Those that stand, under its present name or a former one."""
    unused: frozenset[str] = frozenset()
    """The hosts that have claimed it, but whose directories have never had files."""
    gains_data: bool = False
    """It runs on this host, where it has had no data so far."""

    @property
    def placed(self) -> frozenset[str]:
        """The hosts of its previous placement."""
        return self.applied or self.stored

    @property
    def placed_with_data(self) -> frozenset[str]:
        """Those of them on which it may have written something."""
        return self.placed - self.unused

    @property
    def with_container(self) -> frozenset[str]:
        """The hosts that have a container of it."""
        return frozenset(container.host for container in self.containers)

    @property
    def running(self) -> frozenset[str]:
        """The hosts on which it is known to run."""
        return frozenset(container.host for container in self.containers if container.state in RUNNING)


def whereabouts(project: Project, service: str, words: Sequence[str], situation: Situation) -> Whereabouts | None:
    """Return the evidence for a service under the placement `words`; None if it has no data."""
    storage, replicas = data.data_of(project, service, situation), situation.replicas.get(service, ())
    # This host may lack the image, which can declare volumes. Other hosts take shared storage for data.
    is_reported = any(replica.has_data for replica in replicas)
    if not storage and not is_reported:
        return None
    if not storage and data.is_on_shared_storage(project, service, situation):
        return None
    own_containers = _containers(project, service, situation)
    is_new = not _applied_hosts(service, situation)
    former_names = _predecessors(project, service, storage, words, situation) if is_new else []
    containers = (*own_containers, *(it for name in former_names for it in _containers(project, name, situation)))
    stored = {} if situation.applied else place((service, *former_names), situation.stored.placement)
    claims = _claims(project, service, former_names, storage, situation)
    return Whereabouts(
        service=service,
        former_names=tuple(former_names),
        storage=tuple(storage),
        containers=containers,
        applied=frozenset(host for name in (service, *former_names) for host in _applied_hosts(name, situation)),
        stored=frozenset(host for name in former_names or [service] for host in stored.get(name, ())),
        overruled=_overruled(service, containers, situation),
        has_files_here=is_new and _has_files_here(project, service, storage, containers, situation),
        claims=claims,
        unused=_unused(claims, storage, situation),
        gains_data=bool(storage) and _had_no_data(project, service, situation),
    )


def data_records(
    project: Project, found: Sequence[Whereabouts], placement: Placement, situation: Situation
) -> dict[str, DataRecord]:
    """Return what the host's file remembers once a placement is accepted."""
    earlier = _records(situation)
    succeeded = [name for evidence in found for name in evidence.former_names]
    departed = [name for name in earlier if name not in placement and name not in succeeded]
    records = {name: earlier[name] for name in departed[-DEPARTED_MAX:]}
    parted = overlaps.parted_overlaps(project, placement, situation)
    for evidence in found:
        name, hosts = evidence.service, placement[evidence.service]
        former_names = (*evidence.former_names, *(earlier[name].former_names if name in earlier else ()))
        # The container here may use other storage than the definition, by which other hosts create theirs.
        storage = (*evidence.storage, *data.declared(project, name, situation))
        records[name] = DataRecord(
            hosts=hosts,
            storage=sorted({item.identity for item in storage}),
            overruled=sorted(evidence.with_container - {*hosts, situation.me}),
            former_names=[it for it in dict.fromkeys(former_names) if _is_orphaned(project, it, situation)],
            separate=sorted(overlap.entry for overlap in parted if overlap.writer == name),
        )
    return records


def _claims(
    project: Project, service: str, former_names: Sequence[str], storage: Sequence[Storage], situation: Situation
) -> tuple[DataClaim, ...]:
    """Return the standing claims to a service's data. It may have been renamed on a host that has vanished since."""
    claims = standing(situation.claims)
    is_new = all(claim.service != service for claim in claims)
    names = {_name_on_any_host(item.identity) for item in storage}

    def is_predecessor(claim: DataClaim) -> bool:
        if claim.service in project.services or project.is_partial:
            return False
        is_succeeded = claim.service in former_names
        if claim.storage:
            return is_succeeded or any(_name_on_any_host(it) in names for it in claim.storage)
        may_be_succeeded = is_succeeded or situation.applied is None
        return is_new and may_be_succeeded

    return tuple(claim for claim in claims if claim.service == service or is_predecessor(claim))


def _unused(claims: Sequence[DataClaim], storage: Sequence[Storage], situation: Situation) -> frozenset[str]:
    # The claim of a host that cannot be reached may be outdated, and this host's may lag behind its disk.
    current = [host.name for host in situation.hosts if host.is_connected]
    if any(item.is_here for item in storage):
        current = [name for name in current if name != situation.me]
    to_paths = (claim for claim in claims if claim.storage and all(map(is_path, claim.storage)))
    with_data = frozenset(claim.host for claim in claims if claim.has_data)
    return frozenset(claim.host for claim in to_paths if claim.host in current) - with_data


def _had_no_data(project: Project, service: str, situation: Situation) -> bool:
    applied = situation.applied
    if applied is None or applied.is_data_unknown:
        return False
    if service not in applied.here or service in applied.data:
        return False
    return not any(data.mounted(project, it, situation) for it in data.used_containers(project, service, situation))


def _name_on_any_host(identity: str) -> str:
    """Each host may have the project in another directory."""
    return f"/{PurePath(identity).name}" if is_path(identity) else identity


def _is_orphaned(project: Project, service: str, situation: Situation) -> bool:
    return service not in project.services and bool(project.containers_of(service, situation.containers))


def _containers(project: Project, service: str, situation: Situation) -> list[Replica]:
    own = (
        Replica(situation.me, container.name, "ready" if container.state.is_running else "stopped")
        for container in data.used_containers(project, service, situation)
    )
    return [*own, *situation.replicas.get(service, ())]


def _records(situation: Situation) -> dict[str, DataRecord]:
    return dict(situation.applied.data) if situation.applied else {}


def _applied_hosts(service: str, situation: Situation) -> list[str]:
    """Return where this host last placed a service, which may have left the file since."""
    applied = situation.applied
    if applied is None:
        return []
    record = _records(situation).get(service)
    return list(applied.placement.get(service) or (record.hosts if record else ()))


def _overruled(service: str, containers: Sequence[Replica], situation: Situation) -> frozenset[str]:
    if record := _records(situation).get(service):
        return frozenset(record.overruled)
    # Without records, a container on this host shows that the user has accepted the others.
    hosts = frozenset(container.host for container in containers)
    is_unknown = situation.applied is not None and situation.applied.is_data_unknown
    return hosts if is_unknown and situation.me in hosts else frozenset()


def _has_files_here(
    project: Project, service: str, storage: Sequence[Storage], containers: Sequence[Replica], situation: Situation
) -> bool:
    unused = list(situation.checked_out)
    # Compose creates the volumes of a container before its start is refused.
    if project.containers_of(service, situation.containers) and not data.used_containers(project, service, situation):
        unused += situation.empty_volumes
    kinds = {item.kind for item in storage if item.is_here and item.source not in unused}
    if Kind.VOLUME in kinds:
        # A project that was spread by hand, with `scale: 0`, has unused volumes on each host.
        return not any(container.is_on_network for container in containers)
    # Unlike volumes, directories are copied along with the project.
    stored_hosts = place([service], situation.stored.placement)[service]
    is_placed_elsewhere = bool(stored_hosts) and situation.me not in stored_hosts
    is_elsewhere = bool(containers) or is_placed_elsewhere
    return bool(kinds) and not is_elsewhere


def _predecessors(
    project: Project, service: str, storage: Sequence[Storage], words: Sequence[str], situation: Situation
) -> list[str]:
    """Return the services that have left the file, and that had some of a new service's storage or may have had."""
    # In a partial project, they may only belong to another profile.
    if project.is_partial or data.used_containers(project, service, situation):
        return []
    placed = situation.applied.placement if situation.applied else services_in(*situation.stored.placement)
    named = hosts_in(with_nicknames((*words, *situation.stored.placement)))
    # Any other host may run an unrelated project of the same name.
    elsewhere = (
        name for name, replicas in situation.replicas.items() if any(nickname_of(it.host) in named for it in replicas)
    )
    here = filter(None, map(project.service_of, situation.containers))
    known = dict.fromkeys((*here, *placed, *_records(situation), *elsewhere))
    predecessors = []
    for name in (name for name in known if name not in project.services):
        identities = _storage_of_departed(project, name, situation)
        # A guess is not needed once the service runs somewhere.
        is_guessed = identities is None and not situation.replicas.get(service)
        is_guessed = is_guessed and not _has_other_successor(project, name, service, situation)
        if is_guessed or any(item.identity in (identities or ()) for item in storage):
            predecessors.append(name)
    return predecessors


def _has_other_successor(project: Project, departed: str, service: str, situation: Situation) -> bool:
    """Return whether a service other than `service` mounts what a departed one has claimed."""
    claims = (claim for claim in standing(situation.claims) if claim.service == departed)
    claimed = {_name_on_any_host(identity) for claim in claims for identity in claim.storage}

    def mounts_it(name: str) -> bool:
        return any(_name_on_any_host(it.identity) in claimed for it in data.data_of(project, name, situation))

    return not mounts_it(service) and any(map(mounts_it, project.services))


def _storage_of_departed(project: Project, service: str, situation: Situation) -> Sequence[str] | None:
    """Return the identities of the storage of a service that has left the file; None if they are not known."""
    if project.containers_of(service, situation.containers):
        return [storage.identity for storage in data.data_of(project, service, situation)]
    if record := _records(situation).get(service):
        return record.storage or None
    if any(replica.has_data for replica in situation.replicas.get(service, ())):
        return None
    # Only a placement that records data shows that a service had none.
    applied = situation.applied
    if applied is None or applied.is_data_unknown:
        return None
    return () if service in applied.placement else None
