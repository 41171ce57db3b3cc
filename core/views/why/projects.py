"""Explains Compose projects, Docker networks, and the containers that have no interface on the overlay."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from core.containers.description import READY
from core.views.container_findings import listed
from core.views.projects.types import Projects
from core.views.projects.view import project_view
from core.views.why.docker_containers import shown_state
from core.views.why.evidence import Evidence, Step
from core.views.why.known_containers import KnownContainer, known_containers


def project_parts(evidence: Evidence, what: str) -> Iterator[tuple[str, str, tuple[Step, ...]]]:
    """Yield the kind, the headline and the steps of each such subject that a word means."""
    containers = known_containers(evidence.past.context)
    for item in containers:
        if not item.interfaces and (item.is_called(what) or what == item.service):
            yield "container", f"container {_summary(evidence, item)}", ()
    context = evidence.past.context
    if any(item.project for item in containers):
        projects = project_view(evidence.past.describe(), context.facts)
        for service in (service for service in projects.services if service.name == what and service.missing_on):
            hosts = listed(map(evidence.of, service.missing_on))
            steps = _problem_steps(projects, service.project)
            yield "container", f"{what} of the Compose project {service.project} is missing on {hosts}", steps
        if members := [item for item in containers if item.project == what]:
            yield "project", *_project(evidence, projects, what, members)
    if members := [item for item in containers if what in (*item.docker_networks, *item.bridges)]:
        subnets = listed(str(cidr.subnet) for it in members for cidr, name in it.interfaces.items() if name == what)
        yield "network", *_with_members(evidence, f"the network {what}" + (subnets and f" ({subnets})"), members)


def project_and_network_names(evidence: Evidence) -> tuple[str, ...]:
    """Return the names of all projects and networks that have a container."""
    containers = known_containers(evidence.past.context)
    return tuple(dict.fromkeys(name for item in containers for name in (item.project, *item.docker_networks) if name))


def _project(
    evidence: Evidence, projects: Projects, name: str, members: Sequence[KnownContainer]
) -> tuple[str, tuple[Step, ...]]:
    """The headline names the most fundamental cause, if anything is wrong."""
    headline, containers = _with_members(evidence, f"the Compose project {name}", members)
    project = projects.by_name.get(name)
    if project is None or not project.causes:
        return headline, containers
    first = project.causes[0].replace(f"the Compose project {name}", "it", 1)
    problems = _problem_steps(projects, name)
    further = (Step(cause, is_main=True) for cause in project.causes[1:] if cause not in (it.text for it in problems))
    verdict = "is down" if project.failures else "has a problem"
    return f"the Compose project {name} {verdict}: {first}", (*further, *problems, *containers)


def _problem_steps(projects: Projects, name: str) -> tuple[Step, ...]:
    problems = (problem for problem in projects.problems if problem.subject.partition("/")[0] == name)
    return tuple(
        step for it in problems for step in (Step(it.result, is_main=True), Step(it.advice, depth=1, is_main=True))
    )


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
