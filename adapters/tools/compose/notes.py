"""Says what will not work as it did on one host, in one line for each kind. It performs no I/O."""

import re
from collections.abc import Collection, Iterator, Sequence

from adapters.tools.compose import data, host_part, networks, origin
from adapters.tools.compose.data import Kind
from adapters.tools.compose.host_dependencies import cut_connections
from adapters.tools.compose.override import Override
from adapters.tools.compose.project import Project, listed
from adapters.tools.compose.situation import Situation
from adapters.tools.compose.stored import Applied, Placement
from adapters.tools.compose.whereabouts import Whereabouts
from core.networks.advice import replace_bridge

LOCAL_PORT = re.compile(r"\b(?:localhost|127\.0\.0\.1):(\d+)")


def differences(project: Project, applied: Applied, override: Override, situation: Situation) -> Iterator[str]:
    """Yield the notes on networks, names and settings."""
    placement = applied.placement
    for old, new in situation.renamed.items():
        yield f"the host {old} has been renamed to {new}"
    external = (name for name in override.external.values() if name in situation.networks)
    if bridges := [name for name in external if situation.networks[name].driver == "bridge"]:
        advice = f"to make one span hosts: {replace_bridge(bridges[0] if len(bridges) == 1 else 'NETWORK')}"
        yield f"these external networks are bridges, and stay local to this host: {listed(bridges)}; {advice}"
    if names := listed(alias for alias, target in host_part.link_aliases(project, placement).items() if not target):
        yield f"these aliases of 'links' are ambiguous, and do not resolve across hosts: {names}; use service names"
    if names := listed(name for name, mount in project.mounts() if mount.source.endswith("/docker.sock")):
        yield (
            f"Docker's socket shows {names} only the containers of one host; a reverse proxy finds all on "
            "the discovery socket, if every host has --share-labels (see 'weave help launch')"
        )
    if names := listed(name for name in applied.here if not project.services[name].scale):
        yield f"not started, because the project's own files give them no replicas: {names}"
    yield from _parted_log_servers(project, placement)
    spanning = networks.spanning(project, override.document["networks"], situation)
    is_new = situation.applied is None or situation.applied.placement != placement
    yield from cut_connections(project, placement, spanning, is_new=is_new)
    if names := listed(_moved(placement, situation)):
        yield (
            f"{names} will get new addresses: once that is done, restart the clients that resolve a name only once, "
            "such as nginx"
        )
    if variables := listed(origin.changed_variables(project, situation)):
        yield f"these variables change: {variables}; if the shell has set them so far, set them in .env"
    if situation.stored.placement and (settings := listed(networks.dropped_settings(project, situation))):
        yield f"weave.yaml no longer sets {settings}, because your own files do not"


def data_notes(
    project: Project, applied: Applied, found: Sequence[Whereabouts], removed: Collection[str], situation: Situation
) -> Iterator[str]:
    """Yield the notes on data, given the names of the containers that leave this host."""
    if names := listed(it.service for it in found if it.service in applied.here and _starts_empty(it, situation.me)):
        yield f"new on this host, and so with empty volumes and only this host's files: {names}"
    for container in (container for container in situation.containers if container.name in removed):
        storage = data.mounted(project, container, situation)
        if anonymous := listed(item.source for item in storage if item.kind is Kind.ANONYMOUS):
            yield f"{container.name} leaves this host; its anonymous volumes stay until they are pruned: {anonymous}"


def _parted_log_servers(project: Project, placement: Placement) -> Iterator[str]:
    """Docker sends a container's log from the host, and does not start it if the server refuses."""
    servers = {port.published: name for name, service in project.services.items() for port in service.ports}
    clients: dict[str, list[str]] = {}
    for name, service in project.services.items():
        for port in LOCAL_PORT.findall(" ".join(service.log_options)):
            if port in servers and not set(placement[name]) <= set(placement[servers[port]]):
                clients.setdefault(servers[port], []).append(name)
    for server, names in clients.items():
        yield (
            f"{listed(names)} log to a port of {server} on their own host, and may not start without it: "
            f"place {server} there too, or change their 'logging'"
        )


def _moved(placement: Placement, situation: Situation) -> list[str]:
    before = situation.applied.placement if situation.applied else {}
    return [name for name, hosts in placement.items() if not set(before.get(name, ())) <= set(hosts)]


def _starts_empty(evidence: Whereabouts, me: str) -> bool:
    has_volume = any(storage.is_here and storage.kind is Kind.VOLUME for storage in evidence.storage)
    has_run = me in evidence.applied and any(storage.is_here for storage in evidence.storage)
    return not (me in evidence.with_container or has_volume or has_run)
