"""Finds the files that services of different hosts would share on one host. It performs no I/O.

Two mounts overlap if one contains the other, and one of them is data. A volume counts as its directory on the host.
Only a host that runs one of the two services judges them, because only it knows whether the path is a network share.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import PurePath

from adapters.shared.docker.storage import is_monitored
from adapters.tools.compose import data
from adapters.tools.compose.data import Storage, are_nested
from adapters.tools.compose.placement import are_parted
from adapters.tools.compose.project import Project
from adapters.tools.compose.situation import Situation
from adapters.tools.compose.stored import Placement


@dataclass(frozen=True, slots=True)
class Overlap:
    """Data of one service that another one also mounts."""

    writer: str
    other: str
    shared: str
    """The path that both see: that of the inner mount."""

    @property
    def entry(self) -> str:
        """How the writer's `DataRecord` remembers that the user has accepted the split."""
        return f"{self.other} {self.shared}"


@dataclass(frozen=True, slots=True)
class _Place:
    """Where a mount of a service is on the host."""

    service: str
    path: PurePath
    volume: str
    """The name of the volume, if it is a named one."""
    is_data: bool
    is_anonymous: bool = False


def parted_overlaps(project: Project, placement: Placement, situation: Situation) -> list[Overlap]:
    """Return the overlaps that a placement splits, except for a shared named volume (`data.parted_volumes`)."""
    overlaps = (
        Overlap(written.service, other.service, str(_shared_path(written, other)))
        for written, other in _nested_pairs(list(_places(project, situation)))
        if written.is_data and _is_split(written, other, placement, situation)
    )
    return list(dict.fromkeys(overlaps))


def is_accepted(overlap: Overlap, placement: Placement, situation: Situation) -> bool:
    """Return whether an earlier run on this host has applied this split."""
    applied = situation.applied
    if applied is None:
        return False
    record = applied.data.get(overlap.writer)
    if record is not None and record.separate is not None:
        return overlap.entry in record.separate
    if record is None and not applied.is_data_unknown:
        return False
    # The file does not list the splits, so its placement must show this one.
    return all(applied.placement.get(name) == placement[name] for name in (overlap.writer, overlap.other))


def is_written(storage: Storage, project: Project, situation: Situation) -> bool:
    """Return whether any service of the project writes to some storage, to a part of it, or to its parent."""
    path = data.host_path(storage, situation.directories)
    return any(place.is_data and are_nested(path, place.path) for place in _places(project, situation))


def _nested_pairs(places: Sequence[_Place]) -> list[tuple[_Place, _Place]]:
    """Return the pairs of which one contains the other, each in both orders. A project may have a thousand mounts."""
    by_path: dict[tuple[str, ...], list[int]] = {}
    for index, place in enumerate(places):
        by_path.setdefault(place.path.parts, []).append(index)
    pairs = set[tuple[int, int]]()
    for parts, inner in by_path.items():
        outer = [index for length in range(len(parts) + 1) for index in by_path.get(parts[:length], ())]
        pairs.update(pair for one in inner for other in outer for pair in ((one, other), (other, one)))
    return [(places[one], places[other]) for one, other in sorted(pairs) if one != other]


def _is_split(written: _Place, other: _Place, placement: Placement, situation: Situation) -> bool:
    hosts, other_hosts = placement[written.service], placement[other.service]
    if situation.me not in (*hosts, *other_hosts):
        return False
    if not are_parted(placement, (written.service, other.service)):
        return False
    if written.volume and written.volume == other.volume:
        return False
    if other.path == PurePath(situation.directories.docker, "volumes"):
        # A backup of all volumes may run on further hosts, and saves those that each one has.
        return not set(hosts) <= set(other_hosts)
    return True


def _shared_path(written: _Place, other: _Place) -> PurePath:
    is_inner = written.path.is_relative_to(other.path)
    return written.path if is_inner and not written.is_anonymous else other.path


def _places(project: Project, situation: Situation) -> Iterator[_Place]:
    directories = situation.directories
    all_volumes = PurePath(directories.docker, "volumes")
    for name, service in project.services.items():
        volumes = {mount.destination: mount.name for mount in service.mounts}
        written = data.declared(project, name, situation)
        for storage in (*written, *data.read_only(project, name, situation)):
            if not storage.source:
                # An anonymous volume has no name yet, so only a mount of all volumes overlaps it.
                yield _Place(name, all_volumes / f"({name})", "", is_data=storage in written, is_anonymous=True)
            elif not is_monitored(path := data.host_path(storage, directories), directories):
                yield _Place(name, path, volumes.get(storage.target, ""), is_data=storage in written)
        if str(all_volumes) in data.mount_sources(project, name, situation):
            yield _Place(name, all_volumes, "", is_data=False)
