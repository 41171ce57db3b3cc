"""Finds the data that a service would leave behind in another checkout of its project. It performs no I/O.

A path such as `./data`, and every variable of `.env`, depends on the project's directory. If the command runs in
another one, a mount can therefore change although nobody has edited it.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from pathlib import PurePath

from adapters.tools.compose import data
from adapters.tools.compose.origin import invocation_of, is_placed
from adapters.tools.compose.project import Project, listed
from adapters.tools.compose.situation import Situation


def abandoned_data(project: Project, here: Collection[str], situation: Situation) -> Iterator[str]:
    """Yield a sentence for each service of this host that would lose what it used from another directory."""
    # The mounts of a sidecar are those of another service, which is checked itself.
    for service in (name for name in here if not project.services[name].volumes_from):
        for directory, sources in _earlier_uses(project, service, situation):
            kept = _kept(project, service, directory, situation)
            abandoned = [source for source in sources if source not in kept and _has_files(source, situation)]
            if abandoned and directory != situation.directories.project:
                yield (
                    f"{service} was started from {directory}, and would leave its data in {listed(abandoned)} behind: "
                    "run this command there, or stop the service and move the data here. If it only reads a path, "
                    "add :ro to that mount"
                )


def _earlier_uses(project: Project, service: str, situation: Situation) -> Iterator[tuple[str, Sequence[str]]]:
    """Yield each directory from which a service was started, with the volumes and paths of its data."""
    applied = situation.applied
    # Only this record outlasts `docker compose down`.
    if applied and applied.directory:
        record = applied.data.get(service)
        if record and service in applied.here:
            yield applied.directory, record.storage
    for container in project.containers_of(service, situation.containers):
        invocation = invocation_of(container)
        directory = situation.paths.get(invocation.directory)
        if directory is None or not directory.has_files:
            continue
        if is_placed(invocation):
            # What counts as data depends on the project's directory.
            there = replace(situation, directories=situation.directories._replace(project=directory.path))
            yield directory.path, [storage.identity for storage in data.mounted(project, container, there)]


def _kept(project: Project, service: str, directory: str, situation: Situation) -> list[str]:
    """Return what a service still mounts, and the paths in the other directory that it now only reads from this one."""
    own = situation.directories.project
    binds = (mount for mount in project.services[service].mounts if mount.kind == "bind")
    read_only = (PurePath(situation.paths[mount.source].path) for mount in binds if not mount.is_writable)
    counterparts = (str(directory / path.relative_to(own)) for path in read_only if path.is_relative_to(own))
    return [*data.mount_sources(project, service, situation), *counterparts]


def _has_files(source: str, situation: Situation) -> bool:
    """Nothing is left at the old path of a directory that was moved."""
    return situation.paths[source].has_files if source in situation.paths else source in situation.volumes
