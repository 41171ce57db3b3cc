"""Publishes what `weave compose-up` has applied on this host, with what only this host knows about those projects.

That is which jobs have completed, because `docker system prune` removes their containers, and which services have a
container that a limit keeps unpublished, so that no host takes those for missing. It is also which hosts with the same
nickname this one replaces (`core.compose.declared.hosts_by_name`).
"""

from collections.abc import Iterator
from dataclasses import replace

from core.component import Component
from core.compose.claim_upkeep import WARNING_TIMER, ClaimUpkeep
from core.compose.declared import namesakes, project_records
from core.containers.description import UNKNOWN, Declaration
from core.containers.inventory import Inventory
from core.containers.tracker import Container, Tracker
from core.context import Context
from core.defaults import COMPOSE_DIRECTORY
from core.events import ProjectsDeclared
from core.facts.derived import Memo
from core.facts.keys import project_key, read_project_key
from core.facts.priorities import Priority
from core.facts.types import ProjectRecord, put
from core.health.diagnostic import ReportedProblem, warning
from core.health.problems import Problem
from core.types import PeerName
from crdt.fact import FACT_BODY_SIZE_MAX, size_of

RECORD_SIZE_MAX = FACT_BODY_SIZE_MAX // 2
"""Of a declaration alone. Each of the two lists of services that the agent adds is shorter than its placement."""
REPLACED_MAX = 16
"""The predecessors that a record names. With more that were never removed, its nickname stays ambiguous."""


class Declarations(Component):
    """Maintains this host's `ProjectRecord`s. They last until the files have been read again."""

    timers = (WARNING_TIMER,)

    def __init__(self, context: Context, tracker: Tracker, inventory: Inventory, claims: ClaimUpkeep) -> None:
        self._context = context
        self._tracker = tracker
        self._inventory = inventory
        own = context.facts.of(context.me, ProjectRecord)
        self._wanted = {read_project_key(key): record for key, record in own}
        self._errors: dict[str, str] = {}
        """Why the declaration of a project is not published."""
        self._unpublished: dict[str, tuple[str, str]] = {}
        """The project and the service of each container that has no fact, by its ID."""
        self._predecessors = Memo(context.facts, self._find_predecessors)
        self._claims = claims

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield the projects whose declarations other hosts do not get."""
        no_room = (name for name in self._wanted if self._context.publisher.is_waiting(project_key(name)))
        for name, why in (dict.fromkeys(no_room, "does not fit among this host's records") | self._errors).items():
            path = f"{COMPOSE_DIRECTORY}/{name}.yaml"
            result = f"the placement in {path} {why}, so the Compose project {name} is not checked against it here"
            advice = "run 'weave compose-up' in the project's directory; if that is gone for good, delete the file"
            yield warning(Problem.DECLARATION_UNUSABLE, "projects", result, advice, subject=name)
        for name in dict.fromkeys(self._claims.unpublished):
            result = (
                f"other hosts do not learn where the Compose project {name} has its data, because that does not fit"
            )
            advice = "remove containers or DNS records from this host, or shorten the project's names and paths"
            yield warning(
                Problem.DECLARATION_UNUSABLE, "projects", f"{result} among this host's records", advice, subject=name
            )

    def declared(self, event: ProjectsDeclared) -> None:
        """Replace all declarations."""
        self._errors = {item.project: item.error for item in event.projects if item.error}
        before, self._wanted = self._wanted, {}
        for item in event.projects:
            self._wanted[item.project] = self._record(item, before.pop(item.project, None))
        for name in before:
            self._context.publisher.withdraw(project_key(name), ProjectRecord)
        self._list_replaced()
        self.publish()
        self._claims.declared(event, self._wanted)
        # The priority of their containers changes, and a job may have completed before.
        self._tracker.revisit_projects((*self._wanted, *before))

    def publish(self) -> None:
        """Publish all declarations, or withdraw them while this host is being reset."""
        for name, record in self._wanted.items():
            if self._tracker.is_withdrawn:
                self._context.publisher.withdraw(project_key(name), ProjectRecord)
            else:
                self._context.publisher.publish(project_key(name), record, Priority.PROJECT)

    def timer(self, _name: str) -> None:
        """End a warning of the claims."""
        self._claims.warning_ended()

    def facts_changed(self) -> None:
        """Follow the containers that have changed, after the inventory has published them."""
        self._claims.facts_changed()
        if not self._wanted:
            self._unpublished.clear()
            return
        for ident in self._inventory.changed:
            self._unpublished.pop(ident, None)
            if container := self._tracker.containers.get(ident):
                self._follow(ident, container)
        # Until Docker has described all containers, the lists of the previous agent are the better ones.
        if self._inventory.changed and self._tracker.is_complete:
            self._list_unpublished()
        if self._list_replaced() or self._inventory.changed:
            self.publish()

    def _record(self, item: Declaration, before: ProjectRecord | None) -> ProjectRecord:
        version = self._context.config.version
        record = ProjectRecord(
            *(version, item.host, item.words, item.placement, item.optional, item.jobs, item.with_data, item.networks),
            *(item.file, item.digest, item.applied_ms),
            serial=item.serial,
            job_releases=item.job_releases,
        )
        if size_of(put(project_key(item.project), record)) > RECORD_SIZE_MAX:
            self._errors[item.project], record = "is too large", ProjectRecord(version)
        if before is None:
            return record
        completed = (job for job in before.completed if not record.placement or f"{job} {item.host}" in item.placement)
        return replace(record, completed=tuple(completed), unpublished=before.unpublished)

    def _follow(self, ident: str, container: Container) -> None:
        description = container.description
        if description is None or description.state == UNKNOWN or not description.service:
            return
        project, service = description.project, description.service
        if (record := self._wanted.get(project)) is None:
            return
        if not self._inventory.is_published(ident):
            self._unpublished[ident] = project, service
        # Nothing shows how a container has ended that this agent did not watch, unless it is known to be a job.
        is_job = service in record.jobs or service in record.completed
        has_completed = container.runs.has_succeeded or (is_job and description.has_exited_cleanly)
        others = [job for job in record.completed if job != service]
        self._wanted[project] = replace(
            record, completed=tuple(sorted([*others, service] if has_completed else others))
        )

    def _list_unpublished(self) -> None:
        for project, record in self._wanted.items():
            services = tuple(sorted({service for name, service in self._unpublished.values() if name == project}))
            if services != record.unpublished:
                self._wanted[project] = replace(record, unpublished=services)

    def _list_replaced(self) -> bool:
        """Name this host's predecessors in its records, and return whether any record has changed."""
        hosts = {project: record.host for project, record in self._wanted.items()}
        predecessors = self._predecessors(hosts, self._context.network.reached)
        changed = [project for project, record in self._wanted.items() if record.replaces != predecessors[project]]
        for project in changed:
            self._wanted[project] = replace(self._wanted[project], replaces=predecessors[project])
        return bool(changed)

    def _find_predecessors(
        self, hosts: dict[str, str], reached: frozenset[PeerName]
    ) -> dict[str, tuple[PeerName, ...]]:
        """Return for each project the unreachable hosts that have this host's name in it."""
        facts = self._context.facts
        unreachable = [peer for peer in facts.peers() if peer != self._context.me and peer not in reached]
        records = project_records(facts, frozenset(unreachable)) if unreachable else {}
        predecessors = {}
        for project, host in hosts.items():
            groups = namesakes(facts, records.get(project, {}), unreachable) if host else {}
            predecessors[project] = tuple(groups.get(host, ())[:REPLACED_MAX])
        return predecessors
