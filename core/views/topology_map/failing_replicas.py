"""Keeps the failing and missing replicas of Compose services on the topology map, although they have no interface."""

from collections.abc import Collection, Iterator

from core.containers.description import PAUSED, STOPPED, UNHEALTHY
from core.views.containers import RESTARTING, UNREACHABLE
from core.views.projects.causes import crash_text
from core.views.projects.replicas import ServiceReplica
from core.views.projects.types import ComposeProject, ComposeService, Projects
from core.views.topology_map.snapshot import Item

MISSING = "missing"
"""The state of a replica that is placed on a host, but has no container there."""
FAILING_STATES = (UNHEALTHY, PAUSED, RESTARTING, UNREACHABLE)


def detached_replicas(projects: Projects, attached: Collection[tuple[str, str]]) -> Iterator[tuple[str, Item]]:
    """Yield items for the section `containers`. `attached` are the hosts and holders of those that it has already."""
    for service in projects.services:
        project = projects.by_name[service.project]
        if project.is_stopped:
            continue
        for replica in service.replicas:
            holders = replica.record.holders if replica.record else ()
            if _is_failing(project, replica) and not any((replica.peer, holder) in attached for holder in holders):
                crash = crash_text(replica) if replica.has_crashed else ""
                yield _item(service, replica.peer, replica.name, replica.state, crash)
        for host in service.missing_on:
            yield _item(service, host, f"{service.project}-{service.name}", MISSING, "")


def _is_failing(project: ComposeProject, replica: ServiceReplica) -> bool:
    """A container that the user has stopped fails only if its project is down without it."""
    if replica.is_running:
        return replica.state in FAILING_STATES
    return replica.state in (STOPPED, UNREACHABLE) and (replica.has_crashed or replica.service in project.failures)


def _item(service: ComposeService, host: str, name: str, state: str, crash: str) -> tuple[str, Item]:
    return f"{host}\t{name}\t", {
        "peer": host,
        "container": name,
        "name": name,
        "state": state,
        "is_detached": True,
        "crash": crash,
        "project": service.project,
        "service": service.name,
        "namespace": service.project,
        "holders": (),
        "networks": (),
        "addresses": (),
    }
