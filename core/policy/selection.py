"""Finds the containers of all hosts that a policy selects, and the Compose services that it cannot select.

A policy selects only containers that have an interface of their own on the overlay. Of any other container, hosts know
only the Compose project and service, so a condition on another label never rules it out.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice

from core.containers.description import STOPPED
from core.containers.index import all_containers, by_holder, local_containers
from core.context import Context
from core.defaults import COMPOSE_PROJECT, COMPOSE_SERVICE
from core.facts.keys import project_key, workload_key
from core.facts.types import ContainerRecord, LocalContainerRecord, ProjectRecord, WorkloadRecord
from core.policy.budget import Budget, BudgetSpent
from core.policy.compiler import Tables
from core.policy.equivalence_classes import WorkloadId, only_value
from core.policy.model import NAMESPACE_LABEL, Policy, Selector, Workloads
from core.types import PeerName, cidr_of
from core.wording.peer_names import PeerLabels

STEPS_MAX = 600_000
"""The budget of one `Selection`."""
UNSELECTABLE_SHOWN = 20
"""The services that are named for one policy."""
Namespace = tuple[str, str]
"""Its name and its cluster."""


@dataclass(frozen=True, slots=True)
class UnattachedService:
    """A running container of a Compose service that has no interface of its own on the overlay."""

    peer: PeerName
    record: ContainerRecord | LocalContainerRecord
    owner: WorkloadId | None = None
    """For a sidecar, the attached container whose network namespace it shares."""


class Selection:
    """The containers of one snapshot. A method that takes a selector or a policy may raise `BudgetSpent`."""

    def __init__(self, context: Context, tables: Tables) -> None:
        """O(containers)."""
        self._facts, self._tables = context.facts, tables
        self.budget = Budget(STEPS_MAX)
        self.hosts = PeerLabels(context)
        self.workloads = tables.classes.workloads
        self.records = by_holder(context.facts)
        self._attached: dict[Namespace, list[WorkloadId]] = {}
        for key, workload in sorted(self.workloads.items()):
            if workload.namespace is not None:
                self._attached.setdefault((workload.namespace, workload.cluster), []).append(key)
        self.unattached: dict[str, list[UnattachedService]] = {}
        """By project."""
        for service in self._unattached_services():
            self.unattached.setdefault(service.record.project, []).append(service)
        self._namespaces = sorted({*self._attached, *((project, "") for project in self.unattached)})

    def matching(self, selector: Workloads) -> Iterator[WorkloadId]:
        """Yield the attachments that a selector matches. A container has one for each of its networks."""
        for namespace in self._matching_namespaces(selector.namespaces):
            for key in self._attached.get(namespace, ()):
                if self._selects(selector.containers, dict(self.workloads[key].labels)):
                    yield key

    def unselectable(self, policy: Policy) -> list[str]:
        """Describe the services that a policy may be meant for but does not apply to, each with what to do."""
        missed = [
            service
            for name, cluster in self._matching_namespaces(policy.subject.namespaces)
            for service in self.unattached.get(name, ())
            if not cluster and self._misses(policy.subject, service)
        ]
        missed.sort(key=lambda service: (service.record.name, service.peer))
        lines = [
            f"cannot select {self.service_name(service)}, {self._advice(service)}"
            for service in islice(missed, UNSELECTABLE_SHOWN)
        ]
        if len(missed) > len(lines):
            lines.append(f"cannot select {len(missed) - len(lines)} more containers of Compose services")
        return lines

    def name(self, key: WorkloadId) -> str:
        """Name an attached container and its host."""
        peer, holder = PeerName(key[0]), key[1]
        record = self.records.get(key) or self._facts.get(peer, workload_key(holder), WorkloadRecord)
        return f"{record.name if record else holder} on {self.hosts.of(peer)}"

    def service_name(self, service: UnattachedService) -> str:
        """Name an unattached container and its host."""
        return f"{service.record.name} on {self.hosts.of(service.peer)}"

    def _matching_namespaces(self, selector: Selector) -> Iterator[Namespace]:
        only_name = only_value(selector, NAMESPACE_LABEL)
        for name, cluster in self._namespaces:
            if only_name in (None, name) and self._selects(selector, self._tables.classes.labels_of(name, cluster)):
                yield name, cluster

    def _selects(self, selector: Selector, labels: dict[str, str]) -> bool:
        self.budget.spend(2 + len(selector.requirements))
        return selector.selects(labels)

    def _misses(self, subject: Workloads, service: UnattachedService) -> bool:
        labels = {COMPOSE_PROJECT: service.record.project, COMPOSE_SERVICE: service.record.service}
        self.budget.spend(2 + len(subject.containers.requirements))
        if not all(term.is_met(labels) for term in subject.containers.requirements if term.key in labels):
            return False
        if service.owner is None:
            return True
        owner = self.workloads[service.owner]
        namespace_labels = self._tables.classes.labels_of(owner.namespace or "", owner.cluster)
        return not subject.selects(namespace_labels, dict(owner.labels))

    def _advice(self, service: UnattachedService) -> str:
        record = service.record
        if service.owner is not None:
            return f"a sidecar; select {self.name(service.owner)} instead"
        assert isinstance(record, LocalContainerRecord)
        if not record.bridges and not record.has_own_network:
            return (
                "which has no network of its own; with 'network_mode: host', use the host's firewall; "
                "for a sidecar, select the service whose network it shares; 'none' needs no policy"
            )
        if not record.bridges:
            return (
                "which has 'network_mode: bridge' or only networks such as macvlan; "
                "put it on the project's default network instead, and run 'weave compose-up'"
            )
        if self._facts.get(service.peer, project_key(record.project), ProjectRecord) is None:
            return (
                "which is only on Docker's own networks; run 'weave compose-up' in the project's directory, "
                "which converts those without a fixed subnet"
            )
        return (
            f"which is only on local bridges ({', '.join(record.bridges)}); "
            "add a project network without a fixed subnet to the service, and run 'weave compose-up'"
        )

    def _unattached_services(self) -> Iterator[UnattachedService]:
        on_overlay = {(peer, record.name) for (peer, _), record in self.records.items()}
        for peer, _, record in all_containers(self._facts):
            if record.service and (owner := self._network_owner(peer, record)):
                on_overlay.add((peer, record.name))
                yield UnattachedService(peer, record, owner)
        for peer, local in local_containers(self._facts):
            if local.service and local.state != STOPPED and (peer, local.name) not in on_overlay:
                yield UnattachedService(peer, local)

    def _network_owner(self, peer: PeerName, record: ContainerRecord) -> WorkloadId | None:
        if record.holders or not record.networks:
            return None
        try:
            address = cidr_of(record.networks[0].rpartition(" ")[2]).address
        except ValueError:
            # Another host has written this text.
            return None
        return self._tables.holder(address, at=peer)


def selection_notes(context: Context, tables: Tables) -> Iterator[str]:
    """Yield the notes of `weave policy ls`."""
    if not tables.policies:
        return
    selection = Selection(context, tables)
    for policy in sorted(tables.policies.values(), key=lambda policy: (policy.title, policy.cluster)):
        title = f"{policy.title} of the cluster {policy.cluster[:8]}" if policy.cluster else policy.title
        try:
            if not any(selection.matching(policy.subject)):
                yield f"{title} selects no container on any host"
            yield from (f"{title} {text}" for text in selection.unselectable(policy))
        except BudgetSpent:
            yield f"there are too many containers to check what {title} and the policies after it select"
            return
