"""Follows the volumes and paths of this host's claim, to tell a loss from a deliberate deletion.

Each has a `State`. What the agent sees of it is reduced to a finding, and one table for volumes and one for paths give
the next state. Nothing shows whether lost storage holds a restored backup or an empty database, so only the user, or
the return of the original directory, ends that state.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from enum import Enum, auto

from core.compose.claims import DataClaim
from core.containers.description import ANONYMOUS, Sighting

Sightings = Mapping[str, Sighting]
"""By source."""
EARLIER_MAX = 4
"""The directories that are remembered for a path: its disk, the bare mount point, and two more."""
NO_DIRECTORY = "-"
"""Stands among those for a path that does not exist. A directory that returns afterwards was only covered."""


class State(Enum):
    """The state of a volume or path."""

    UNUSED = auto()
    """It has never had data, or that was deleted on purpose."""
    USED = auto()
    EMPTIED = auto()
    """The directory lost its files while no container used it. A container may start, but `weave compose-up` asks."""
    MISSING = auto()
    """It had data and is gone, as without its disk. Nothing has taken its place."""
    LOST = auto()
    """It had data, and a container may have written to what has taken its place."""


class Volume(Enum):
    """A finding about a volume."""

    EXISTS = auto()
    CREATED = auto()
    """The agent has seen Docker create it."""
    REMOVED = auto()
    """The agent has seen Docker remove it."""
    ABSENT = auto()


class Path(Enum):
    """A finding about a directory or a file. The original is the one that the service has used."""

    ORIGINAL = auto()
    """The original has files."""
    DRAINED = auto()
    """The original is empty, and a container uses it, as a queue."""
    CLEARED = auto()
    """The original is empty, and no container uses it."""
    RESTORED = auto()
    """Another directory has files."""
    STARTED_ON_FILES = auto()
    """Another directory has files, and a container has started since it was last seen."""
    FILLED = auto()
    """Another directory was empty while Docker was not watched, as at a boot, and now has files."""
    UNCOVERED = auto()
    """Another directory has files, and was there before, as a mount point that a container has once filled."""
    STARTED_ON_EMPTY = auto()
    """Another directory is empty, and a container has started on it."""
    GONE = auto()
    """Nothing is there, or another, empty directory."""
    IN_RAM = auto()
    """It has files on a RAM disk, which no boot keeps."""


UNUSED, USED, EMPTIED, MISSING, LOST = State
# fmt: off
VOLUME_TRANSITIONS = {
    #                      UNUSED  USED     EMPTIED  MISSING  LOST
    Volume.EXISTS:        (USED,   USED,    USED,    USED,    LOST),
    Volume.CREATED:       (USED,   USED,    LOST,    LOST,    LOST),
    Volume.REMOVED:       (UNUSED, UNUSED,  MISSING, MISSING, LOST),
    Volume.ABSENT:        (UNUSED, MISSING, MISSING, MISSING, LOST),
}
PATH_TRANSITIONS = {
    #                       UNUSED  USED     EMPTIED  MISSING  LOST
    Path.ORIGINAL:         (USED,   USED,    USED,    USED,    USED),
    Path.DRAINED:          (UNUSED, UNUSED,  UNUSED,  UNUSED,  UNUSED),
    Path.CLEARED:          (UNUSED, EMPTIED, EMPTIED, EMPTIED, EMPTIED),
    Path.RESTORED:         (USED,   USED,    USED,    USED,    LOST),
    Path.STARTED_ON_FILES: (USED,   USED,    USED,    LOST,    LOST),
    Path.FILLED:           (USED,   LOST,    LOST,    LOST,    LOST),
    Path.UNCOVERED:        (USED,   LOST,    LOST,    LOST,    LOST),
    Path.STARTED_ON_EMPTY: (UNUSED, LOST,    LOST,    LOST,    LOST),
    Path.GONE:             (UNUSED, MISSING, MISSING, MISSING, MISSING),
    Path.IN_RAM:           (UNUSED, UNUSED,  UNUSED,  LOST,    LOST),
}
# fmt: on


@dataclass(frozen=True, slots=True)
class Storage:
    """One volume or path of a claim."""

    state: State = UNUSED
    inode: int = 0
    directory: str = ""
    """The original, as in `Sighting`; empty if only its inode is known."""
    earlier: tuple[str, ...] = ()
    """The directories that the path has been since it was first missing, with the present one last."""

    def is_original(self, sighting: Sighting) -> bool:
        """Return whether a path leads to what the service has used, with or without files."""
        if self.directory and sighting.directory:
            return self.directory == sighting.directory
        return self.inode != 0 and self.inode == sighting.inode


@dataclass(frozen=True, slots=True)
class Use:
    """How the containers of this host use the storage of one claim."""

    in_use: Collection[str] = ()
    """The storage of the running services."""
    has_started: bool = False
    """A container of this service runs that never had all its storage."""


def source_of(project: str, service: str, identity: str) -> str:
    """Return the name under which some storage of a service is sighted. Anonymous volumes have none of their own."""
    return f"{project}/{service}/{identity}" if identity.startswith(ANONYMOUS) else identity


def is_path(identity: str) -> bool:
    """Return whether some storage is a directory or a file, and not a volume."""
    return identity.startswith("/")


def sighted(claim: DataClaim, sightings: Sightings) -> dict[str, Sighting]:
    """Return what is known of a claim's storage, by identity."""
    sources = {identity: source_of(claim.project, claim.service, identity) for identity in claim.storage}
    return {identity: sightings[source] for identity, source in sources.items() if source in sightings}


def storage_of(claim: DataClaim) -> dict[str, Storage]:
    """Return the storage that a claim has used, or whose earlier directories it remembers, by identity."""
    inodes = dict(zip(claim.used, claim.inodes, strict=False))
    directories = dict(zip(claim.used, claim.directories, strict=False))
    states = dict.fromkeys(claim.used, USED) | dict.fromkeys(claim.missing, MISSING)
    states |= dict.fromkeys(claim.emptied, EMPTIED) | dict.fromkeys(claim.lost, LOST)
    texts = zip(_used_first(claim.used, claim.storage), claim.earlier, strict=False)
    earlier = {name: tuple(text.split(",")) for name, text in texts if text}
    states |= {name: UNUSED for name in earlier if name not in states}
    return {
        name: Storage(state, inodes.get(name, 0), directories.get(name, ""), earlier.get(name, ()))
        for name, state in states.items()
    }


def with_storage(claim: DataClaim, storage: tuple[str, ...]) -> DataClaim:
    """Return a claim to other storage, with the state of what the service keeps."""
    kept = {identity: it for identity, it in storage_of(claim).items() if identity in storage}
    return _with_states(replace(claim, storage=storage), kept)


def with_earlier_of(claim: DataClaim, previous: Iterable[DataClaim]) -> DataClaim:
    """Return a new claim that remembers what its paths have been under this host's others, as under a former name."""
    storage = {
        identity: Storage(earlier=it.earlier)
        for other in sorted(previous, key=lambda other: other.rank)
        for identity, it in storage_of(other).items()
        if it.earlier and identity in claim.storage
    }
    return _with_states(claim, storage)


def first_seen(claim: DataClaim, sightings: Sightings, *, is_restored: bool) -> DataClaim:
    """Return the state of a claim whose storage no agent has watched so far, because only a placement implies it."""
    if any(sighting.is_present and not sighting.is_new for sighting in sighted(claim, sightings).values()):
        return claim
    named = tuple(identity for identity in claim.storage if not identity.startswith(ANONYMOUS))
    if is_restored and claim.has_data:
        return _with_states(claim, dict.fromkeys(named, Storage(USED)))
    # On a host that has kept its disk, the volumes of a project that has run were deleted by the user.
    has_only_named_volumes = named == claim.storage and not any(map(is_path, named))
    return replace(claim, has_data=claim.has_data and not has_only_named_volumes)


def resumed(claim: DataClaim, sightings: Sightings) -> DataClaim:
    """Return a claim that is watched again. A volume may have been created before the peers sent the claim."""
    storage = storage_of(claim)
    for identity, sighting in sighted(claim, sightings).items():
        if sighting.is_new and identity in storage and not is_path(identity):
            storage[identity] = Storage(LOST)
    return _with_states(claim, storage)


def observed(claim: DataClaim, sightings: Sightings, use: Use) -> DataClaim:
    """Return a claim in its next state. Storage without a sighting keeps its state: unknown is not lost."""
    storage, seen = storage_of(claim), sighted(claim, sightings)
    for identity, sighting in seen.items():
        storage[identity] = _next(identity, storage.get(identity, Storage()), sighting, use)
    claim = _with_states(claim, storage)
    keeps_data = claim.has_data and not _is_wiped(claim, seen) and not _is_blank(claim, seen, use)
    return replace(claim, has_data=bool(claim.used) or keeps_data)


def _next(identity: str, storage: Storage, sighting: Sighting, use: Use) -> Storage:
    if is_path(identity):
        row = PATH_TRANSITIONS[_path_finding(storage, sighting, use)]
    else:
        row = VOLUME_TRANSITIONS[_volume_finding(sighting)]
    state = row[list(State).index(storage.state)]
    if storage.earlier or sighting.covers or state in (MISSING, LOST):
        present = NO_DIRECTORY if is_path(identity) and not sighting.inode else sighting.directory
        seen = [directory for directory in (sighting.covers, present) if directory]
        others = [directory for directory in storage.earlier if directory not in seen]
        storage = replace(storage, earlier=(*others, *seen)[-EARLIER_MAX:])
    storage = replace(storage, state=state)
    return replace(storage, inode=sighting.inode, directory=sighting.directory) if state is USED else storage


def _volume_finding(sighting: Sighting) -> Volume:
    if sighting.is_present:
        return Volume.CREATED if sighting.is_witnessed else Volume.EXISTS
    return Volume.REMOVED if sighting.is_witnessed else Volume.ABSENT


def _path_finding(storage: Storage, sighting: Sighting, use: Use) -> Path:
    if sighting.is_present and sighting.is_in_ram:
        return Path.IN_RAM
    if storage.is_original(sighting):
        if sighting.is_present:
            return Path.ORIGINAL
        return Path.DRAINED if sighting.source in use.in_use else Path.CLEARED
    if sighting.is_present:
        if sighting.is_new:
            return Path.FILLED
        if sighting.directory in storage.earlier[:-1]:
            return Path.UNCOVERED
        return Path.STARTED_ON_FILES if use.has_started else Path.RESTORED
    # Docker creates what a container mounts, so one that runs without it still has the directory that was moved away.
    return Path.STARTED_ON_EMPTY if use.has_started and sighting.inode else Path.GONE


def _is_wiped(claim: DataClaim, seen: Sightings) -> bool:
    """The user has removed the volumes. An agent in a container sees no path, so a claim to one stays."""
    return any(sighting.is_witnessed for sighting in seen.values()) and not any(map(is_path, claim.storage))


def _is_blank(claim: DataClaim, seen: Sightings, use: Use) -> bool:
    """The service has only empty directories, as after a failed first start. A forced move awaits its backup."""
    if claim.replaces or not claim.storage or any(identity in use.in_use for identity in claim.storage):
        return False
    return all(name in seen and seen[name].inode and not seen[name].is_present for name in claim.storage)


def _used_first(used: Collection[str], storage: Iterable[str]) -> tuple[str, ...]:
    """Return the order of a claim's `earlier`."""
    return (*used, *(identity for identity in storage if identity not in used))


def _with_states(claim: DataClaim, storage: Mapping[str, Storage]) -> DataClaim:
    used = {identity: it for identity, it in storage.items() if it.state is not UNUSED}
    directories = tuple(it.directory for it in used.values())
    earlier = tuple(",".join(storage.get(name, Storage()).earlier) for name in _used_first(used, claim.storage))
    return replace(
        claim,
        earlier=earlier if any(earlier) else (),
        used=tuple(used),
        inodes=tuple(it.inode for it in used.values()),
        directories=directories if any(directories) else (),
        missing=tuple(identity for identity, it in used.items() if it.state is not USED),
        emptied=tuple(identity for identity, it in used.items() if it.state is EMPTIED),
        lost=tuple(identity for identity, it in used.items() if it.state is LOST),
    )
