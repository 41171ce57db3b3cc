"""Decides where the target puts the offered data, or why it refuses. Like `offer.py`, it changes nothing.

Every volume and path comes from the target's own Compose files. The offer only says which mount of which service each
archive belongs to.
"""

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum

from adapters.shared.command_line import Failure
from adapters.tools.compose import data, host_part
from adapters.tools.compose.data import Kind, Storage, is_volume
from adapters.tools.compose.placement import without
from adapters.tools.compose.project import Project, listed
from adapters.tools.compose.stored import Contents
from adapters.tools.compose.transfer.checks import Side, doubts, refuse
from adapters.tools.compose.transfer.compatibility import incompatibilities, tolerable_differences
from adapters.tools.compose.transfer.containers import is_placeholder
from adapters.tools.compose.transfer.messages import Offer, OfferedStorage, Settings
from adapters.tools.compose.transfer.storage import (
    COPY_MANUALLY,
    Content,
    Inspection,
    Reader,
    megabytes,
    uncopyable,
    users_of,
)
from core.defaults import COMPOSE_PREFIX, COMPOSE_PROJECT


class Action(Enum):
    """What the target does with one of its volumes or paths."""

    KEEP = "it already has the same contents"
    CREATE = "it does not exist"
    FILL = "it is empty"
    SET_ASIDE = "it has other files"


@dataclass(frozen=True, slots=True)
class Slot:
    """The place for one offered volume, directory or file."""

    offered: OfferedStorage
    storage: Storage
    before: Inspection
    action: Action
    labels: Mapping[str, str]
    """Those that Compose would give the volume."""
    is_replaceable: bool
    """It is no volume that the user has created, or that has options."""
    is_read_only: bool


@dataclass(frozen=True, slots=True)
class Arrival:
    """The target's part of a move."""

    services: Sequence[str]
    exclusion: Contents
    """The new files, but with the services still on the source."""
    has_switched: bool = False
    slots: Sequence[Slot] = ()
    """In the order of the offer."""
    is_excluded: bool = False
    """The present files already keep the services from starting here."""
    warnings: Sequence[str] = ()

    @property
    def wanted(self) -> tuple[int, ...]:
        """The indexes of the slots that need a copy."""
        return tuple(index for index, slot in enumerate(self.slots) if slot.action is not Action.KEEP)


def plan_arrival(side: Side, reader: Reader, offer: Offer, settings: Settings, *, sets_aside: bool) -> Arrival:
    """Plan how this host takes the offered services over. Raises: Failure."""
    me, applied, services = side.situation.me, side.situation.applied, offer.names
    if misplaced := listed(name for name in services if side.plan.contents.applied.placement.get(name) != [me]):
        raise Failure(f"these Compose files do not place {misplaced} on {me}: give both hosts the same files")
    refuse(doubts(side, services))
    exclusion = _exclusion(side, services)
    placed_here = [name for name in services if applied and name in applied.here]
    if offer.is_released and len(placed_here) == len(services):
        return Arrival(services, exclusion, has_switched=True)
    created_here = (side.project.service_of(it) for it in side.containers_of(*services) if not is_placeholder(it))
    if present := listed((*placed_here, *created_here)):
        raise Failure(
            f"{me} already has {present}, whose data may be newer: to keep that, run this without --send-to; to "
            f"replace it, first apply a placement on {me} that has {present} only on {side.other.name}"
        )
    refuse(incompatibilities(side, offer))
    read_only = [(service.name, path) for service in settings.services for path in service.read_only]
    slots = [_slot(side, reader, it, is_read_only=any(at in read_only for at in it.mounts)) for it in offer.storage]
    refuse(uncopyable([(slot.storage, slot.before) for slot in slots], side.situation.directories))
    written = [slot for slot in slots if slot.action is not Action.KEEP]
    refuse(reason for slot in written for reason in _obstacles(side, slot, sets_aside=sets_aside))
    refuse(_lack_of_space(written))
    is_excluded = bool(applied and side.situation.stored.placement and set(services) <= set(applied.placement))
    warnings = list(tolerable_differences(side, offer, settings))
    return Arrival(services, exclusion, slots=slots, is_excluded=is_excluded, warnings=warnings)


def _slot(side: Side, reader: Reader, offered: OfferedStorage, *, is_read_only: bool) -> Slot:
    storage = _destination(side, offered, is_read_only=is_read_only)
    before = reader.inspect(storage)
    is_same_type = before.content is (Content.FILE if offered.is_file else Content.DIRECTORY)
    if before.content is Content.MISSING:
        action = Action.CREATE
    elif before.content is Content.EMPTY and not offered.is_file:
        action = Action.FILL
    elif is_same_type and offered.digest and offered.digest == reader.digest(storage):
        action = Action.KEEP
    else:
        action = Action.SET_ASIDE
    volume = side.situation.volumes.get(storage.source) or side.project.volumes.get(storage.source)
    is_replaceable = not (volume and volume.options) and storage.source not in side.project.external_volumes
    return Slot(offered, storage, before, action, _labels(side.project, storage), is_replaceable, is_read_only)


def _destination(side: Side, offered: OfferedStorage, *, is_read_only: bool) -> Storage:
    candidates = [_declared_at(side, service, path, is_read_only=is_read_only) for service, path in offered.mounts]
    is_one_place = len({storage.source for storage in candidates}) == 1
    if not is_one_place or (offered.is_file and is_volume(candidates[0])):
        raise Failure(f"the {offered.name} is mounted differently here: give both hosts the same Compose files")
    storage = candidates[0]
    if not storage.source:
        # A repeated run finds its earlier copy under the same name.
        return replace(storage, source=hashlib.sha256(ascii((side.other.peer, offered.name)).encode()).hexdigest())
    if is_volume(storage):
        return storage
    return replace(storage, kind=Kind.FILE if offered.is_file else Kind.DIRECTORY)


def _declared_at(side: Side, service: str, path: str, *, is_read_only: bool) -> Storage:
    is_known = service in side.project.services
    mounts_of = data.read_only if is_read_only else data.declared
    for storage in mounts_of(side.project, service, side.situation) if is_known else ():
        if storage.target == path:
            return storage
    lacks_image = is_known and service not in side.situation.images
    if lacks_image and side.plan.downloads:
        # A dry run has not fetched the image, which may declare this volume.
        return Storage(Kind.ANONYMOUS, "", path)
    raise Failure(f"{service} mounts no data at {path} here: give both hosts the same Compose files and images")


def _labels(project: Project, storage: Storage) -> dict[str, str]:
    for key, fields in (project.config.get("volumes") or {}).items():
        if fields["name"] == storage.source:
            return {**(fields.get("labels") or {}), COMPOSE_PROJECT: project.name, f"{COMPOSE_PREFIX}volume": key}
    return {}


def _obstacles(side: Side, slot: Slot, *, sets_aside: bool) -> Iterator[str]:
    storage, own = slot.storage, [service for service, _ in slot.offered.mounts]
    others = (container for container in side.containers if side.project.service_of(container) not in own)
    if users := listed(users_of(storage, others, side.situation.directories)):
        yield f"the {storage} is in use by {users}: remove those containers first"
    if slot.action is Action.CREATE:
        if not slot.is_replaceable:
            yield f"the {storage} has driver options, and may hold files: first create it with 'docker volume create'"
    elif not is_volume(storage) and slot.before.inode == slot.offered.inode:
        yield f"the {storage} is on a disk that {side.other.name} shares, or on a clone of it: {COPY_MANUALLY}"
    elif slot.action is Action.SET_ASIDE and not sets_aside:
        yield f"the {storage} already has other contents: add --set-aside, which keeps them under another name"


def _lack_of_space(slots: Sequence[Slot]) -> Iterator[str]:
    for file_system in dict.fromkeys(slot.before.file_system for slot in slots):
        sharing = [slot for slot in slots if slot.before.file_system == file_system]
        # A volume exists twice while it is set aside.
        doubled = [it.before.size_bytes for it in sharing if it.action is Action.SET_ASIDE and is_volume(it.storage)]
        needed, free = max([sum(slot.offered.size_bytes for slot in sharing), *doubled]), sharing[0].before.free_bytes
        if needed > free:
            names = listed(str(slot.storage) for slot in sharing)
            yield f"not enough space for the {names}: {megabytes(needed)} are needed, and {megabytes(free)} are free"


def _exclusion(side: Side, services: Sequence[str]) -> Contents:
    contents, source = side.plan.contents, side.other.name
    placement = {**contents.applied.placement, **{name: [source] for name in services}}
    records = {
        name: replace(record, hosts=[source], overruled=()) if name in services else record
        for name, record in contents.applied.data.items()
    }
    applied = replace(contents.applied, placement=placement, data=records)
    words = [*without(contents.stored.placement, services), f"{source}={','.join(services)}"]
    overrides = {**contents.services, **host_part.other_services(side.project, applied)}
    return Contents(replace(contents.stored, placement=words), applied, contents.networks, overrides)
