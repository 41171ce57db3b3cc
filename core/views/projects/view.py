"""Decides the state of every Compose project. All that reports on projects presents this view, and adds nothing.

    replicas.py ────┐   with a declaration: declared_project.py ─┐
                    ├─▶                                          ├─▶ types.Projects
    placements.py ──┘   without one:        inferred.py ─────────┘

A project is down if a service that it needs has no ready replica, runs without its data or has unintended copies of
it, or is cut off from its network. Whatever else differs from its placement is a warning, unless the user has stopped
it on all hosts.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from core.compose.claim_facts import claims_by_project
from core.compose.declared import project_records
from core.containers.index import is_docker_down
from core.facts.index import FactIndex
from core.health.diagnostic import ReportedProblem, warning
from core.health.problems import Problem
from core.ordered_set import OrderedSet
from core.types import PeerName
from core.views.container_findings import hosts_text, nickname
from core.views.containers import COMPLETED, THIS_HOST, host_states, routed_states, waiting_holders
from core.views.projects import inferred
from core.views.projects.causes import ordered_causes, replica_cause, restatements
from core.views.projects.declared_project import CHECK, DeclaredProject, with_outcome
from core.views.projects.inferred import Replicas
from core.views.projects.placements import Placements
from core.views.projects.refusals import Refusals
from core.views.projects.replicas import HostStates, ServiceReplica, is_reached, service_replicas
from core.views.projects.types import (
    DEGRADED,
    DOWN,
    HEALTHY,
    STOPPED_BY_USER,
    Cause,
    ComposeProject,
    ComposeService,
    ProjectProblem,
    Projects,
)
from core.views.projects.without_data import DataClaims
from core.views.status import Status
from core.wording.lists import abridged_set


def project_view(status: Status, facts: FactIndex) -> Projects:
    """Return all projects. O(containers)."""
    states = routed_states(status, host_states(status, facts))
    hosts = sorted(states, key=lambda peer: not is_reached(states, peer))
    records, claims = project_records(facts, states), claims_by_project(facts)
    replicas = list(service_replicas(facts, states, waiting_holders(status)))
    grouped: dict[str, dict[str, list[ServiceReplica]]] = {}
    for replica in replicas:
        grouped.setdefault(replica.project, {}).setdefault(replica.service, []).append(replica)
    running_in, refusals = _projects_by_service(grouped), Refusals(facts)

    projects, problems, declared_networks = {}, list[ReportedProblem](), OrderedSet[str]()
    for name, own in sorted(grouped.items()):
        placements = Placements(facts, records.get(name, {}), hosts, claims.get(name, ()))
        declared_networks.add_all(sorted(placements.networks))
        data = DataClaims(facts, claims.get(name, ()), placements)
        judge = _Judge(facts, states, name, own, placements, status.config.domain, data, refusals)
        if judge.services:
            found = list(judge.problems(running_in))
            projects[name] = judge.project(found)
            problems += (it.problem for it in found)
    problems += inferred.local_bridges(facts, states, replicas, declared_networks)
    broken_exports = {it.name: it.affected_projects for it in status.services if it.affected_projects}
    return Projects(projects, [*_without_docker(facts, states, projects), *problems], broken_exports)


def problems_by_project(
    projects: Projects, problems: Sequence[ReportedProblem], me: PeerName
) -> dict[str, list[ReportedProblem]]:
    """Return the problems of each project, and those of its services, containers, networks, exports and hosts."""
    by_subject = _projects_by_subject(projects) if problems else {}
    by_project: dict[str, list[ReportedProblem]] = {name: [] for name in projects.by_name}
    for problem in problems:
        if problem.kind == Problem.SERVICE:
            names = [name for name in projects.broken_exports.get(problem.subject, ()) if name in by_project]
        elif problem.kind in (Problem.PEER_UNREACHABLE, Problem.DOCKER_DOWN):
            names = by_subject.get(problem.peer or me, [])
        else:
            names = by_subject.get(problem.subject, [])
        for name in names:
            by_project[name].append(problem)
    return by_project


def project_states(projects: Projects, problems: Sequence[ReportedProblem], me: PeerName) -> list[str]:
    """Return the state of each project, given all problems."""
    by_project, states = problems_by_project(projects, problems, me), []
    for name, project in projects.by_name.items():
        if project.failures:
            states.append(STOPPED_BY_USER if project.is_stopped else DOWN)
        else:
            states.append(DEGRADED if by_project[name] else HEALTHY)
    return states


class _Judge:
    """Judges one project, by its declarations if it has any."""

    def __init__(
        self,
        facts: FactIndex,
        states: HostStates,
        name: str,
        replicas: Replicas,
        placements: Placements,
        domain: str,
        data: DataClaims,
        refusals: Refusals,
    ) -> None:
        self._facts, self._states, self._name, self._placements = facts, states, name, placements
        self._domain = domain
        self._refusals = refusals
        self._data = data
        self._without_data = list(data.without_data(replica for own in replicas.values() for replica in own))
        self._hosts_without_data = [found.replica.peer for found in self._without_data]
        self._declared = DeclaredProject(facts, states, name, placements, data) if placements.declarations else None
        self._replicas = self._own_replicas(replicas)
        self.services = self._list_services()
        self._spanning = [service for service in self.services if not self._is_separate(service)]
        self._sole_data = {service.name: self._with_sole_data(service) for service in self._spanning}
        self._missing = self._missing_dependencies()
        hosts = (PeerName(host) for service in self.services for host in service.hosts)
        self._without_docker = [peer for peer in dict.fromkeys(hosts) if is_docker_down(facts, peer)]
        shown = (replica for service in self.services for replica in service.replicas)
        is_wanted = any(it.is_running or it.has_crashed or self._refusals.of(it) for it in shown)
        self._is_stopped = not self._without_docker and not is_wanted

    def problems(self, running_in: Mapping[str, OrderedSet[str]]) -> Iterator[ProjectProblem]:
        """Yield the project's problems, given the projects in which each service runs."""
        for found in self._without_data:
            yield ProjectProblem(found.problem(CHECK), (found.replica.service,))
        yield from self._data.empty_starts(self._states, CHECK)
        yield from self._refusals.problems((it for service in self.services for it in service.replicas), CHECK)
        if self._declared is not None and not self._is_stopped:
            yield from self._declared.problems(self.services)
        for service in self._spanning:
            if len(service.hosts) > 1:
                for problem in inferred.split_volume(self._facts, self._sole_data[service.name]):
                    yield ProjectProblem(problem, (service.name,))
                yield from map(ProjectProblem, inferred.differing_service(self._facts, service.replicas))
        for needed in self._missing:
            if needed in running_in:
                problem = inferred.service_in_other_project(self._name, needed, running_in[needed])
                yield ProjectProblem(problem, (needed,))

    def project(self, problems: Sequence[ProjectProblem]) -> ComposeProject:
        """Return the result."""
        failures = {service.name: text for service in self.services if (text := self._failure(service))}
        failures |= {name: f"it is missing, and {by} depends on it" for name, by in self._missing.items()}
        failing = [service for service in self.services if service.name in failures]
        roots, symptoms = self._replica_causes(failing)
        causes = ordered_causes([*self._host_causes(failing), *roots], symptoms, problems, failures, failing)
        data_hosts = {
            name: tuple(it.peer for it in replicas if it.is_running and it.record)
            for name, replicas in self._sole_data.items()
        }
        return ComposeProject(self._name, tuple(self.services), failures, causes, self._is_stopped, data_hosts)

    def _own_replicas(self, replicas: Replicas) -> Replicas:
        """Return the containers that belong to the project, with the outcomes that their hosts remember."""
        placements, declared = self._placements, self._declared
        if not placements.records:
            return replicas
        return {
            service: [
                with_outcome(it, placements)
                for it in own
                if declared is None or declared.owns(it) or it.peer in self._hosts_without_data
            ]
            for service, own in replicas.items()
        }

    def _list_services(self) -> list[ComposeService]:
        if self._declared is not None:
            has_containers = any(self._replicas.values())
            return self._declared.services(self._replicas) if has_containers else []
        # Without a placement, nothing says that a service on none of our networks belongs to the same application.
        members = {
            name: tuple(it for it in own if it.record or it.peer in self._hosts_without_data)
            for name, own in sorted(self._replicas.items())
        }
        return [ComposeService(self._name, name, own) for name, own in members.items() if own]

    def _missing_dependencies(self) -> dict[str, str]:
        """Return the dependencies without a container that no placement accounts for, with a dependent service."""
        known = [service.name for service in self.services]
        for record in self._placements.records.values():
            known += (*record.completed, *record.unpublished, *record.optional, *record.jobs)
        missing = inferred.missing_dependencies(self._replicas, self._domain)
        accounted_for = frozenset(map(str.lower, known))
        return {name: by for name, by in missing.items() if name not in accounted_for}

    def _failure(self, service: ComposeService) -> str:
        declared = self._declared
        if declared is not None and (defect := declared.defect(service)):
            return defect
        if defect := self._refusals.defect(service.replicas):
            return defect
        if found := next((it for it in self._without_data if it.replica.service == service.name), None):
            return f"it {found.text}"
        if service.ready or service.is_completed or (declared is not None and not declared.is_needed(service)):
            return ""
        placed = [it for it in service.replicas if it.is_running or not self._is_leftover(it)]
        if not service.missing_on and all(it.state == COMPLETED for it in placed):
            return ""
        states = sorted({replica.state for replica in placed})
        states += (f"missing on {nickname(self._facts, PeerName(host))}" for host in service.missing_on)
        return f"no replica is ready: {', '.join(states)}"

    def _is_leftover(self, replica: ServiceReplica) -> bool:
        placements = self._placements
        if self._declared is None or replica.peer in placements.expected.get(replica.service, ()):
            return False
        return placements.is_misplaced(replica.service, replica.peer)

    def _host_causes(self, failing: Sequence[ComposeService]) -> Iterator[Cause]:
        facts, states = self._facts, self._states

        def services_on(peers: Sequence[PeerName]) -> tuple[str, ...]:
            return tuple(service.name for service in failing if any(peer in service.hosts for peer in peers))

        if hosts := [peer for peer in self._without_docker if is_reached(states, peer)]:
            keys = tuple((Problem.DOCKER_DOWN, peer, "") for peer in hosts)
            yield Cause(_docker_down_text(facts, hosts), "", services_on(hosts), keys)
        lost = [PeerName(host) for service in failing for host in service.hosts if host in states]
        if lost := [peer for peer in lost if not is_reached(states, peer)]:
            text = f"{hosts_text(facts, lost)}, the host of {abridged_set(services_on(lost))}, is unreachable"
            yield Cause(text, "", services_on(lost), tuple((Problem.PEER_UNREACHABLE, peer, "") for peer in lost))
        if failing and self._is_stopped:
            yield Cause("it has been stopped on all hosts", "", tuple(service.name for service in failing))

    def _replica_causes(self, failing: Sequence[ComposeService]) -> tuple[list[Cause], list[Cause]]:
        """Return the causes of the replicas that fail by themselves, and of those whose dependency fails too."""
        names = {service.name.lower() for service in failing}
        roots, symptoms = [], []
        for replica in (replica for service in failing for replica in service.replicas):
            if refused := self._refusals.cause(replica):
                roots.append(refused)
                continue
            described = replica_cause(replica, nickname(self._facts, replica.peer))
            if described is None:
                continue
            text, advice = described
            cause = Cause(text, advice, (replica.service,), restatements(replica))
            if names.isdisjoint(replica.dependencies(self._domain)):
                roots.append(cause)
            else:
                symptoms.append(cause)
        return roots, symptoms

    def _with_sole_data(self, service: ComposeService) -> list[ServiceReplica]:
        """Return the replicas with data, unless each is meant to have its own."""
        declared = self._declared
        with_data = [it for it in service.replicas if (declared.has_data(it) if declared else it.has_volume)]
        if all(replica.is_replicated for replica in with_data):
            return []
        peers = dict.fromkeys(replica.peer for replica in with_data if replica.is_running)
        is_placed_so = len(peers) > 1 and self._placements.are_together(service.name, peers)
        return [] if is_placed_so else with_data

    def _is_separate(self, service: ComposeService) -> bool:
        """Return whether each host has its own project of this name, in which no other service could mix them up."""
        if len(self.services) > 1:
            return False
        peers = dict.fromkeys(replica.peer for replica in service.replicas)
        return len(peers) > 1 and self._placements.are_separate(peers)


def _projects_by_subject(projects: Projects) -> dict[str, list[str]]:
    """Return the projects that a problem concerns, by its subject."""
    by_subject: dict[str, list[str]] = {}
    for name, project in projects.by_name.items():
        subjects = [name]
        for service in project.services:
            containers = [replica.name for replica in service.replicas]
            subjects += (f"{name}/{service.name}", *containers, *service.networks, *service.hosts)
        for subject in dict.fromkeys(subjects):
            by_subject.setdefault(subject, []).append(name)
    return by_subject


def _projects_by_service(by_project: Mapping[str, Replicas]) -> dict[str, OrderedSet[str]]:
    projects: dict[str, OrderedSet[str]] = {}
    for project, services in by_project.items():
        for service, replicas in services.items():
            if any(replica.is_serving and replica.record is not None for replica in replicas):
                projects.setdefault(service.lower(), OrderedSet()).add(project)
    return projects


def _without_docker(
    facts: FactIndex, states: HostStates, projects: Mapping[str, ComposeProject]
) -> Iterator[ReportedProblem]:
    """Yield the other hosts of projects whose Docker is down. This host raises an alarm about its own."""
    hosts = (PeerName(host) for project in projects.values() for service in project.services for host in service.hosts)
    for peer in dict.fromkeys(hosts):
        if is_docker_down(facts, peer) and is_reached(states, peer) and states[peer] != THIS_HOST:
            name = nickname(facts, peer)
            advice = f"run 'weave doctor' on {name}"
            problem = warning(Problem.DOCKER_DOWN, CHECK, _docker_down_text(facts, [peer]), advice, subject=name)
            yield replace(problem, peer=peer)


def _docker_down_text(facts: FactIndex, peers: Sequence[PeerName]) -> str:
    return f"Docker does not respond on {hosts_text(facts, peers)}"
