"""Explains Compose projects, Docker networks, and the containers that have no interface on the overlay."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from core.containers.description import READY
from core.views.container_findings import listed
from core.views.why.docker_containers import shown_state
from core.views.why.evidence import Evidence, Step
from core.views.why.known_containers import KnownContainer, known_containers


def project_parts(evidence: Evidence, what: str) -> Iterator[tuple[str, str, tuple[Step, ...]]]:
    """Yield the kind, the headline and the steps of each such subject that a word means."""
    containers = known_containers(evidence.past.context)
    for item in containers:
        if not item.interfaces and (item.is_called(what) or what == item.service):
            yield "container", f"container {_summary(evidence, item)}", ()
    if members := [item for item in containers if item.project == what]:
        yield "project", *_with_members(evidence, f"the Compose project {what}", members)
    if members := [item for item in containers if what in (*item.docker_networks, *item.bridges)]:
        subnets = listed(str(cidr.subnet) for it in members for cidr, name in it.interfaces.items() if name == what)
        yield "network", *_with_members(evidence, f"the network {what}" + (subnets and f" ({subnets})"), members)


def project_and_network_names(evidence: Evidence) -> tuple[str, ...]:
    """Return the names of all projects and networks that have a container."""
    containers = known_containers(evidence.past.context)
    return tuple(dict.fromkeys(name for item in containers for name in (item.project, *item.docker_networks) if name))


def _with_members(evidence: Evidence, subject: str, members: Sequence[KnownContainer]) -> tuple[str, tuple[Step, ...]]:
    # The short explanation has room for only a few.
    problems_first = sorted(
        members, key=lambda it: (bool(it.interfaces) and shown_state(evidence, it.peer, it.record) == READY, it.name)
    )
    steps = tuple(Step(_summary(evidence, item), is_main=True) for item in problems_first)
    return f"{subject} has containers on {listed(evidence.of(item.peer) for item in members)}", steps


def _summary(evidence: Evidence, item: KnownContainer) -> str:
    is_member = item.record or item.interfaces
    state = shown_state(evidence, item.peer, item.record) if is_member else "not on a network that spans hosts"
    networks = ", ".join((*item.docker_networks, *(f"local bridge {name}" for name in item.bridges)))
    return f"{item.name} on {evidence.of(item.peer)} is {state}" + (f" ({networks})" if networks else "")
