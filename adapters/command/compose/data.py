"""Decides whether a placement separates a service from its data. It performs no I/O.

Data is a writable volume on the host's own disk, the image's included, or a writable directory inside the project.
"""

from __future__ import annotations

from collections.abc import Iterator

from adapters.command.compose.config import Fields
from adapters.command.compose.placement import are_parted, place
from adapters.command.compose.project import Placement, Project, Situation, listed

HOW_TO_COPY = """\
weave never copies or deletes data. If the new host already has the data that you want to keep, copy nothing.
Otherwise stop the service, and run this on the host that has the volume; it refuses a target that has files:
  docker run --rm -v VOLUME:/v:ro busybox tar -cC /v . | ssh HOST "docker run --rm -i -v VOLUME:/v busybox \
sh -c 'ls -A /v | grep -q . && echo the target has files && exit 1; tar -xC /v'"
For a directory, use its path as VOLUME. Copy an anonymous volume into a named one, and add that to the Compose file."""


def data_of(project: Project, service: str, situation: Situation) -> list[str]:
    """Describe each volume and directory that holds a service's data. The service may have left the file."""
    fields = project.services.get(service, {})
    declared = (situation.images.get(service, {}).get("Config") or {}).get("Volumes") or ()
    by_target = {target: f"the anonymous volume at {target}" for target in declared}
    by_target |= {text.partition(":")[0]: "" for text in fields.get("tmpfs", ())}
    by_target |= {mount["target"]: _describe(project, mount, situation) for mount in fields.get("volumes", ())}
    remote = [volume["name"] for volume in project.config.get("volumes", {}).values() if not _is_local(volume)]
    mounts = (mount for it in situation.containers if project.service_of(it) == service for mount in it.mounts)
    existing = []
    for mount in (mount for mount in mounts if mount.is_writable and mount.name not in remote):
        if mount.driver == "local" or situation.directories.get(mount.source):
            by_target.pop(mount.destination, None)
            existing.append(f"volume {mount.name}" if mount.name else f"directory {mount.source}")
    elsewhere = [
        f"the mounts that 'docker inspect {replica['Name']}' lists on {replica['Host']}"
        for replica in situation.replicas.get(service, ())
        if replica.get("HasData") and not any(_volume(project, it)["name"] in remote for it in _named(fields))
    ]
    return [*existing, *filter(None, by_target.values())] or elsewhere


def moves(project: Project, placement: Placement, situation: Situation) -> Iterator[str]:
    """Yield a sentence for each service with data that the placement moves or duplicates."""
    me, stored = situation.me, place(project, situation.stored.placement)
    for name, hosts in placement.items():
        after, found = set(hosts), _hosts_with(project, name, situation)
        chosen = set((situation.applied.placement if situation.applied else stored).get(name, ()))
        if after == chosen and situation.applied:
            # This host has accepted the placement, but another may have taken the service over since.
            before, is_change = found, me in after - found and bool(found - after)
        elif after == chosen:
            before, is_change = found, bool(found - after)
        else:
            before = found | chosen
            is_change = (
                bool(before and after - before) or me in before - after or (len(after) > 1 and not after < chosen)
            )
        if is_change and (data := listed(data_of(project, name, situation))):
            change = f"move from {listed(before)} to {hosts[0]} without its data"
            yield f"{name} would {change if len(hosts) == 1 else f'have separate data on {listed(hosts)}'}: {data}"


def parted(project: Project, placement: Placement, situation: Situation, kind: str) -> dict[str, str]:
    """Return the users of each writable `volume` or `bind` directory that services on different hosts share."""
    users: dict[str, dict[str, bool]] = {}
    for name, mount in project.mounts():
        if mount["type"] == kind == "bind" and mount["source"] in situation.directories:
            writes = users.setdefault(mount["source"], {})
        elif mount["type"] == kind == "volume" and _is_local(volume := _volume(project, mount)):
            writes = users.setdefault(volume["name"], {})
        else:
            continue
        writes[name] = writes.get(name) or not mount.get("read_only")
    return {source: listed(it) for source, it in users.items() if any(it.values()) and are_parted(placement, it)}


def starts_empty(project: Project, service: str, situation: Situation) -> bool:
    """Return whether a service with data has neither a container nor a named volume on this host."""
    is_known = _has_container(project, service, situation) or _has_volume(project, service, situation)
    return not is_known and bool(data_of(project, service, situation))


def _hosts_with(project: Project, service: str, situation: Situation) -> set[str]:
    hosts = {replica["Host"] for replica in situation.replicas.get(service, ())}
    # After `down`, only its volumes show where a project that was never placed has run.
    has_run = not hosts and situation.applied is None and _has_volume(project, service, situation)
    return hosts | {situation.me} if has_run or _has_container(project, service, situation) else hosts


def _has_container(project: Project, service: str, situation: Situation) -> bool:
    return service in map(project.service_of, situation.containers)


def _has_volume(project: Project, service: str, situation: Situation) -> bool:
    return any(_volume(project, mount)["name"] in situation.volumes for mount in _named(project.services[service]))


def _describe(project: Project, mount: Fields, situation: Situation) -> str:
    if mount.get("read_only"):
        return ""
    if mount["type"] != "volume":
        return f"directory {mount['source']}" if situation.directories.get(mount.get("source", "")) else ""
    if not mount.get("source"):
        return f"the anonymous volume at {mount['target']}"
    return f"volume {volume['name']}" if _is_local(volume := _volume(project, mount)) else ""


def _named(service: Fields) -> list[Fields]:
    return [mount for mount in service.get("volumes", ()) if mount["type"] == "volume" and mount.get("source")]


def _volume(project: Project, mount: Fields) -> Fields:
    volume: Fields = project.config["volumes"][mount["source"]]
    return volume


def _is_local(volume: Fields) -> bool:
    is_mounted = volume.get("driver_opts", {}).get("type") in ("nfs", "nfs4", "cifs")
    return volume.get("driver", "local") == "local" and not is_mounted
