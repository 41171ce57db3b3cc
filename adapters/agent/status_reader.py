"""Builds the agent's status from its state machine (`core/replica.py`) and the problems of its other components."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from adapters.agent.dns.process import DnsServerProcess
from adapters.agent.http.outages import Health, host_health
from adapters.agent.http.request_scheduling import Shared, Snapshot
from adapters.agent.link_figures import LinkFigures
from adapters.agent.part import AgentPart, Entry
from adapters.agent.storage.journal import Journal
from adapters.shared.clock import now
from core.defaults import DOCKER_NETWORK
from core.facts.types import AttachmentRecord
from core.health.diagnostic import ReportedProblem, alarm
from core.health.link_quality import LinkQuality
from core.health.problems import Problem
from core.replica import Replica
from core.types import PeerName
from core.views.container_findings import policy_bypasses, unpublished
from core.views.hosts import Item, hosts, local_services, projects
from core.views.problem_list import all_problems
from core.views.projects.types import Projects
from core.views.projects.view import problems_by_project, project_view
from core.views.shared_dns_names import shared_names
from core.views.status import Status
from core.views.topology_map.networks import subnets_by_network


class Assessment(NamedTuple):
    """What is wrong, as one request computes it."""

    problems: list[ReportedProblem]
    projects: Projects


class StatusReader:
    """Reads the state of one agent. It changes nothing."""

    def __init__(
        self,
        replica: Replica,
        journal: Journal,
        dns_server: DnsServerProcess | None,
        parts: Sequence[AgentPart],
        links: LinkFigures | None = None,
    ) -> None:
        self.is_ready = False
        """Whether all components have started, so that containers can be attached."""
        self._replica = replica
        self._journal = journal
        self._dns_server = dns_server
        self._parts = parts
        self._links = links
        self._snapshots = Shared(self._read)

    @property
    def version(self) -> str:
        """The version of this agent."""
        return self._replica.config.version

    async def wait_for_dns(self) -> None:
        """Wait until the DNS server, if there is one, answers queries, or has been down for too long."""
        if self._dns_server is not None:
            await self._dns_server.wait_until_serving()

    async def measure_links(self) -> Mapping[PeerName, LinkQuality]:
        """Fetch and return the quality of the links to the neighbours. This usually takes a millisecond."""
        if self._links is None:
            return {}
        await self._links.measure()
        return self._links.quality()

    def read(self) -> Status:
        """Return the current status, with the link quality of the last `measure_links`. O(all facts)."""
        status = self._replica.describe(now())
        if self._dns_server is not None:
            status = replace(status, server=self._dns_server.status)
        if self._links is not None:
            status = replace(status, link_quality=self._links.quality(), traffic=self._links.traffic())
        problems = list(status.problems)
        if self._journal.history_error:
            problems.append(alarm(Problem.HISTORY_UNWRITABLE, self._journal.history_error))
        problems += (problem for part in self._parts for problem in part.problems())
        return replace(status, problems=tuple(problems))

    async def snapshot(self) -> Snapshot:
        """Return a status that is read after this call. Callers that wait at the same time share it."""
        await self.measure_links()
        return await self._snapshots.get()

    def hosts(self) -> list[Item]:
        """Return all hosts with their containers. O(all facts)."""
        return hosts(self.read(), self._replica.facts)

    def projects(self) -> list[Item]:
        """Return the services of all Compose projects. O(all facts)."""
        return projects(self.read(), self._replica.facts)

    def local_services(self) -> list[Item]:
        """Return the Compose containers on Docker's own networks. O(all facts)."""
        return local_services(self.read(), self._replica.facts)

    def problems(self, status: Status) -> list[ReportedProblem]:
        """Return the list of problems for a current status. O(all facts)."""
        return self.assess(status).problems

    def assess(self, status: Status) -> Assessment:
        """Return the same with the view of projects, which is part of its input. O(all facts)."""
        replica, projects = self._replica, project_view(status, self._replica.facts)
        local = (*policy_bypasses(replica.facts, replica.policy.tables), *unpublished(replica.inventory.left_out))
        return Assessment(all_problems(status, replica.facts, local, projects=projects), projects)

    def host_health(self) -> Health:
        """Return whether this host works. O(all facts)."""
        status, allocator = self.read(), self._replica.allocator
        refusal = allocator.suspension if allocator.is_suspended else ""
        return host_health(status, self._replica.facts, self.problems(status), refusal)

    def project_health(self) -> dict[str, Health]:
        """Return whether each Compose project works. O(all facts)."""
        problems, projects = self.assess(self.read())
        by_project = problems_by_project(projects, problems, self._replica.config.peer)
        return {name: Health(dict(it.failures), by_project[name]) for name, it in projects.by_name.items()}

    def networks(self) -> dict[str, tuple[str, ...]]:
        """Return the subnets of the named networks, and of all other interfaces under `weave`. O(containers)."""
        attachments = self._replica.facts.all(AttachmentRecord)
        return subnets_by_network((record.network or DOCKER_NETWORK, record) for _, _, record in attachments)

    def shared_names(self) -> dict[str, list[str]]:
        """Return the DNS names that resolve to several Compose projects, with these projects. O(all facts)."""
        return shared_names(self.read(), self._replica.facts)

    def entries(self) -> Iterable[Entry]:
        """Return the status entries of all components."""
        return [entry for part in self._parts if (entry := part.entry()) is not None]

    async def _read(self) -> Snapshot:
        return Snapshot(self.read())
