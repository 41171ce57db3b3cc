"""Checks that a service which changes its host finds the mounts that are not its data. It performs no I/O.

Those are read-only mounts and network shares. The new host looks for them, if it can know that the service arrives.
Otherwise the former host keeps the service, because a missing share or volume looks like that of a new installation.
"""

import re
from collections.abc import Iterator

from adapters.tools.compose import data, overlaps
from adapters.tools.compose.data import Kind, Storage
from adapters.tools.compose.placement import place
from adapters.tools.compose.project import Project, listed
from adapters.tools.compose.situation import Situation
from adapters.tools.compose.stored import Contents, Placement
from core.compose.arrival import LACKING, Origin, Stock
from core.compose.newest_placement import hosts_in

OWN_HOST = re.compile(r"(?:\baddr=|//)(?:localhost|127\.0\.0\.1)\b")
"""In the options of a volume, the address of a file server on the same host."""


def lacking_here(project: Project, contents: Contents, situation: Situation) -> Iterator[tuple[str, str]]:
    """Yield each service that would start here without files that it only reads, with a sentence."""
    for name in (name for name in contents.applied.here if name in project.active):
        origin = _origin(project, name, contents, situation)
        for storage in data.read_only(project, name, situation) if LACKING[origin] else ():
            stock = stock_of(storage, project, situation)
            is_left_to_former_host = origin is Origin.UNKNOWN and data.is_volume(storage)
            if stock in LACKING[origin] and not is_left_to_former_host:
                yield name, f"{name} reads the {storage}, which is {stock.value} on {situation.me}"


def unchecked_elsewhere(project: Project, placement: Placement, situation: Situation) -> Iterator[tuple[str, str]]:
    """Yield each service that would leave for a host that cannot know what it needs, with a sentence."""
    # A host that runs a part of the project has applied a placement, which shows it that the service arrives.
    informed = [it.host for replicas in situation.replicas.values() for it in replicas if it.is_on_network]
    for name in _leaving(project, placement, situation):
        needs = listed(_unannounced_needs(project, name, placement, situation))
        hosts = listed(host for host in placement[name] if host not in informed)
        if needs and hosts:
            yield name, f"{name} needs {needs}, and would start without those files if {hosts} lacks them"


def shares_of_this_host(project: Project, placement: Placement, situation: Situation) -> Iterator[str]:
    """Yield a sentence for each volume that a leaving service mounts from `localhost`, which is its new host then."""
    for name in _leaving(project, placement, situation):
        for mount in project.services[name].mounts:
            volume = project.volumes.get(mount.name)
            if volume and OWN_HOST.search(" ".join(volume.options.values())):
                yield (
                    f"{name} mounts the volume {volume.name} from localhost, which is another server on "
                    f"{listed(placement[name])}: put the server's address into the volume's options"
                )


def stock_of(storage: Storage, project: Project, situation: Situation) -> Stock:
    """Return what this host has of the storage of a read-only mount."""
    if overlaps.is_written(storage, project, situation):
        return Stock.WRITTEN
    if data.is_volume(storage):
        if storage.kind is Kind.ANONYMOUS:
            # Docker fills it from the image.
            return Stock.PRESENT
        if not storage.is_here:
            return Stock.MISSING
        return Stock.EMPTY if storage.source in situation.empty_volumes else Stock.PRESENT
    if storage.is_here or storage.kind is Kind.FILE:
        return Stock.PRESENT
    exists = any(path.exists for path in situation.paths.values() if path.path == storage.source)
    return Stock.EMPTY if exists else Stock.MISSING


def _origin(project: Project, service: str, contents: Contents, situation: Situation) -> Origin:
    me, applied = situation.me, situation.applied
    if data.used_containers(project, service, situation):
        return Origin.THIS_HOST
    if applied and service in applied.here:
        return Origin.THIS_HOST
    before = applied.placement if applied else place([service], situation.stored.placement)
    named = [host for host in hosts_in(contents.stored.placement) if host != me]
    # Any other host may run an unrelated project of the same name.
    runs_elsewhere = any(replica.host in named for replica in situation.replicas.get(service, ()))
    was_elsewhere = bool(before.get(service)) and me not in before[service]
    if runs_elsewhere or was_elsewhere:
        return Origin.OTHER_HOST
    has_begun = any(replica.host in named for replicas in situation.replicas.values() for replica in replicas)
    return Origin.UNKNOWN if applied is None and has_begun else Origin.NEW


def _unannounced_needs(project: Project, service: str, placement: Placement, situation: Situation) -> Iterator[str]:
    """Yield what a host's first placement would not miss."""
    for path in data.shares(project, service, situation).values():
        yield f"the network share at {path}"
    # While this host runs a part of the project, the other one takes a missing directory for a mistake.
    keeps_a_service = any(situation.me in hosts for hosts in placement.values())
    for storage in data.read_only(project, service, situation):
        if stock_of(storage, project, situation) is not Stock.PRESENT:
            continue
        is_library = storage.kind is Kind.DIRECTORY and storage.source not in situation.checked_out
        if storage.kind is Kind.VOLUME or (is_library and not keeps_a_service):
            yield f"the {storage}"


def _leaving(project: Project, placement: Placement, situation: Situation) -> list[str]:
    applied = situation.applied
    with_container = [name for name in project.services if data.used_containers(project, name, situation)]
    before = applied.here if applied else with_container
    return [name for name in before if name in placement and situation.me not in placement[name]]
