"""Explains Compose projects, Docker networks, and the containers that have no interface on the overlay."""

from collections.abc import Iterator, Mapping, Sequence

from core.containers.description import READY
from core.health.diagnostic import ReportedProblem
from core.types import address_text
from core.views.paths.known_containers import KnownContainer, known_containers
from core.views.problem_list import all_problems
from core.views.projects.advice import with_advice
from core.views.projects.types import ComposeProject, Projects
from core.views.projects.view import problems_by_project, project_view
from core.views.why.dependencies import Dependencies, check_dependencies
from core.views.why.docker_containers import shown_state
from core.views.why.evidence import Evidence, Step
from core.wording.lists import abridged_set

ONLY_ORDER = "If 'depends_on' only orders their start, nothing is wrong"


def project_parts(evidence: Evidence, what: str) -> Iterator[tuple[str, str, tuple[Step, ...]]]:
    """Yield the kind, the headline and the steps of each such subject that a word means."""
    containers = known_containers(evidence.past.context)
    for item in containers:
        if not item.interfaces and (item.is_called(what) or what == item.service):
            yield "container", f"container {_summary(evidence, item)}", ()
    if any(item.project for item in containers):
        projects, problems = _assess(evidence)
        for service in (service for service in projects.services if service.name == what and service.missing_on):
            hosts = abridged_set(map(evidence.of, service.missing_on))
            steps = _advised({problem.result: problem.advice for problem in problems[service.project]})
            yield "container", f"{what} of the Compose project {service.project} is missing on {hosts}", steps
        if members := [item for item in containers if item.project == what]:
            headline, steps = _with_members(evidence, f"the Compose project {what}", members)
            if project := projects.by_name.get(what):
                verdict, findings = _diagnose(evidence, project, problems[what])
                images = _differing_images(evidence, project)
                headline, steps = verdict or f"{headline}; no problem was found", (*findings, *images, *steps)
            yield "project", headline, steps
    if members := [item for item in containers if what in (*item.docker_networks, *item.bridges)]:
        subnets = abridged_set(
            str(cidr.subnet) for it in members for cidr, name in it.interfaces.items() if name == what
        )
        yield "network", *_with_members(evidence, f"the network {what}" + (subnets and f" ({subnets})"), members)


def project_and_network_names(evidence: Evidence) -> tuple[str, ...]:
    """Return the names of all projects and networks that have a container."""
    containers = known_containers(evidence.past.context)
    return tuple(dict.fromkeys(name for item in containers for name in (item.project, *item.docker_networks) if name))


def _assess(evidence: Evidence) -> tuple[Projects, Mapping[str, Sequence[ReportedProblem]]]:
    """Return the projects, and the problems of each. For the present, these are what `/healthz` reports."""
    if snapshot := evidence.agent.snapshot:
        projects, problems = snapshot.projects, snapshot.problems
    else:
        status, facts = evidence.past.describe(), evidence.past.context.facts
        projects = project_view(status, facts)
        problems = all_problems(status, facts, projects=projects)
    return projects, problems_by_project(projects, problems, evidence.me)


def _diagnose(
    evidence: Evidence, project: ComposeProject, problems: Sequence[ReportedProblem]
) -> tuple[str, tuple[Step, ...]]:
    """Return a headline with the most fundamental cause, which is empty if there is none, and the steps."""
    snapshot, subject = evidence.agent.snapshot, f"the Compose project {project.name}"
    dependencies = (
        check_dependencies(snapshot, project) if snapshot else Dependencies(unchecked=["any service to another"])
    )
    blocked = {
        f"connections from {title} fail: {obstacle.cause}": f"{obstacle.remedy}. {ONLY_ORDER}"
        for title, obstacle in dependencies.blocked.items()
    }
    causes = with_advice(project.causes, problems, evidence.me)
    findings = blocked | causes
    if not findings:
        return "", _coverage(evidence, project, dependencies)
    first = next(iter(causes or blocked))
    if project.failures:
        verdict, coverage = "is down", tuple[Step, ...]()
    else:
        verdict = "runs, but may not work" if first in blocked else "has a problem"
        coverage = _coverage(evidence, project, dependencies)
    # The headline replaces the step of its cause.
    advice = findings.pop(first)
    steps = (*([Step(advice, is_main=True)] if advice else ()), *_advised(findings), *coverage)
    return f"{subject} {verdict}: {first.replace(subject, 'it', 1)}", steps


def _differing_images(evidence: Evidence, project: ComposeProject) -> Iterator[Step]:
    """That is no problem during an update, but it also shows an update that has missed a host."""
    for service in project.services:
        if hosts := " and on ".join(sorted(abridged_set(map(evidence.of, it)) for it in service.hosts_by_image)):
            yield Step(f"{service.name} runs different images on {hosts}", is_main=True)


def _advised(findings: Mapping[str, str]) -> tuple[Step, ...]:
    """Return each finding, followed by its advice if it has any."""
    steps = []
    for finding, advice in findings.items():
        steps.append(Step(finding, is_main=True))
        if advice:
            steps.append(Step(advice, depth=1, is_main=True))
    return tuple(steps)


def _coverage(evidence: Evidence, project: ComposeProject, dependencies: Dependencies) -> tuple[Step, ...]:
    """Return what can still be wrong with a project that runs, each with the command that shows it."""
    hosts = abridged_set(evidence.of(replica.peer) for service in project.services for replica in service.replicas)
    checked, connections = "the state of its containers", "single ports, and connections without 'depends_on'"
    if followed := abridged_set((*dependencies.clear, *dependencies.blocked)):
        checked += f", and the networks and policies from {followed}"
    if dependencies.unchecked:
        connections += f" or from {abridged_set(dependencies.unchecked)}"
    texts = (
        f"checked: {checked}",
        f"not checked: firewalls; run 'weave doctor' on {hosts}, and on any host that exports one of its ports",
        f"not checked: the application and its settings, such as passwords; see 'docker compose logs' on {hosts}",
        f"not checked: {connections}; run 'weave why SOURCE TARGET:PORT'",
    )
    return tuple(Step(text, is_main=True) for text in texts)


def _with_members(evidence: Evidence, subject: str, members: Sequence[KnownContainer]) -> tuple[str, tuple[Step, ...]]:
    # The short explanation has room for only a few.
    problems_first = sorted(
        members, key=lambda it: (bool(it.interfaces) and shown_state(evidence, it.peer, it.record) == READY, it.name)
    )
    steps = tuple(Step(_summary(evidence, item), is_main=True) for item in problems_first)
    hosts = abridged_set(evidence.of(item.peer) for item in members if item.is_container)
    return f"{subject} has containers on {hosts or 'no host'}", steps


def _summary(evidence: Evidence, item: KnownContainer) -> str:
    if not item.is_container:
        addresses = (f"{address_text(cidr.address)} ({name})" for cidr, name in item.interfaces.items())
        return f"{item.name} has {abridged_set(addresses)}"
    is_member = item.record or item.interfaces
    state = shown_state(evidence, item.peer, item.record) if is_member else "not on a network that spans hosts"
    networks = ", ".join((*item.docker_networks, *(f"local bridge {name}" for name in item.bridges)))
    return f"{item.name} on {evidence.of(item.peer)} is {state}" + (f" ({networks})" if networks else "")
