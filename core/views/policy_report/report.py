"""Describes each policy of a file, and lists what the whole file cuts and opens.

The report is a pure view: it sees no traffic, and evaluates the policies on tables of its own. Policies add up, so it
never says that one allows "only" something. Its work is bounded, and it says what it has omitted.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from core.defaults import COMPOSE_SERVICE
from core.facts.definitions import title_of
from core.ordered_set import OrderedSet
from core.policy.budget import BudgetSpent
from core.policy.bypass import networks_text, open_networks
from core.policy.compiler import Tables
from core.policy.containers import all_workloads
from core.policy.coverage import ALL, INTERFACES
from core.policy.equivalence_classes import Workload, WorkloadId
from core.policy.model import MATCH_ALL, PROTOCOLS, Action, Block, Peer, Policy, Ports, Rule, Workloads
from core.policy.registry import Known, PolicyId, proposed
from core.policy.selection import Selection
from core.types import PeerName
from core.views.container_findings import listed
from core.views.policy_report.comparison import DIRECTIONS, Comparison
from core.views.snapshot import Snapshot

POLICIES_SHOWN, RULES_SHOWN, LINES_SHOWN = 20, 20, 50
"""The policies that are described, their rules in each direction, and the lines of cuts, openings or warnings."""
EXAMINED_MAX = 300
"""The attachments whose other policies, interfaces and paths are examined."""
VERBS = {Action.ACCEPT: "allows", Action.DENY: "denies", Action.PASS: "passes to the next tier"}
PROTOCOL_NAMES = {number: name.lower() for name, number in PROTOCOLS.items()}
SCOPE = (
    "Only Docker's published ports, exports and depends_on were compared. "
    "DNS and a container's own host on the overlay stay allowed."
)


@dataclass(slots=True)
class PolicyReport:
    """Lines for people. They contain text from other hosts."""

    lines: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    unselectable: list[str] = field(default_factory=list)
    """Further warnings for a user who does not see `lines`, which name the same services."""


def policy_report(snapshot: Snapshot, documents: tuple[str, ...]) -> PolicyReport:
    """Return the effect that these documents would have on all hosts. Raises: PolicyError if they are invalid."""
    return _Reporter(snapshot, proposed(documents, snapshot.policy.known)).report()


class _Reporter:
    def __init__(self, snapshot: Snapshot, file: Mapping[PolicyId, Known]) -> None:
        self._snapshot, self._report = snapshot, PolicyReport()
        from_kubernetes = {key for key, cluster in snapshot.policy.known if cluster}
        self._file = {key: known for key, known in file.items() if known.key not in from_kubernetes}
        if overruled := listed(title_of(key) for key, _ in file if key in from_kubernetes):
            self._report.warnings.append(f"the report omits what Kubernetes also defines, and overrules: {overruled}")
        workloads = snapshot.policy.tables.classes.workloads
        if not (workloads and snapshot.policy.known):
            # The agent's tables follow the containers only once it enforces a policy.
            workloads = {**workloads, **all_workloads(snapshot.facts)}
        self._before = _tables(snapshot, workloads, snapshot.policy.known)
        self._after = _tables(snapshot, workloads, {**snapshot.policy.known, **self._file})
        self._selection = Selection(snapshot.context, self._after)
        self._affected: OrderedSet[WorkloadId] = OrderedSet()
        self._peer_texts: dict[tuple[Peer, ...] | None, str] = {}

    def report(self) -> PolicyReport:
        report = self._report
        is_complete = self._examine_file()
        report.lines += self._changes(is_complete=is_complete)
        return PolicyReport(report.lines, _first(report.warnings), _first(report.unselectable))

    def _examine_file(self) -> bool:
        """Describe the documents, and collect the containers that they affect; return whether the budget sufficed."""
        policies = {key: known.content for key, known in self._file.items() if isinstance(known.content, Policy)}
        finished = 0
        try:
            for key, policy in policies.items():
                self._examine_policy(policy, self._before.policies.get(key), is_shown=finished < POLICIES_SHOWN)
                finished += 1
            if self._before.classes.namespaces != self._after.classes.namespaces:
                self._report.lines.append("The file changes namespace labels, which any policy may select.")
                self._affected.add_all(self._selection.matching(Workloads(MATCH_ALL)))
        except BudgetSpent:
            omitted = f"the report has reached its limit of work after {finished} of {len(policies)} policies"
            self._report.warnings.insert(0, f"{omitted}; check the rest in smaller files")
            return False
        finally:
            if finished > POLICIES_SHOWN:
                self._report.lines.append(f"{finished - POLICIES_SHOWN} more policies are not described.")
        return True

    def _examine_policy(self, policy: Policy, replaced: Policy | None, *, is_shown: bool) -> None:
        report, selection = self._report, self._selection
        selected = list(selection.matching(policy.subject))
        self._affected.add_all(selected)
        if replaced is not None and replaced.subject != policy.subject:
            self._affected.add_all(selection.matching(replaced.subject))
        missed = selection.unselectable(policy)
        if not selected:
            report.warnings.append(f"{policy.title} selects no container{self._why_empty(policy)}")
        warnings = report.unselectable if is_shown else report.warnings
        warnings += (f"{policy.title} {text}" for text in missed)
        if is_shown:
            report.lines.append(f"{policy.title} selects {self._names(selected) or 'no container'}")
            report.lines += (f"  it {text}" for text in missed)
            report.lines += (f"  {line}" for line in self._description(policy, selected))

    def _why_empty(self, policy: Policy) -> str:
        selection = self._selection
        elsewhere = selection.matching(Workloads(MATCH_ALL, policy.subject.containers))
        namespaces = listed(selection.workloads[key].namespace or "" for key in elsewhere)
        if not policy.namespace:
            return f"; its podSelector would match in these namespaces: {namespaces}" if namespaces else ""
        if any(selection.matching(Workloads(policy.subject.namespaces))):
            cause = f"none that it can select in the namespace {policy.namespace} has its labels"
            advice = f"select a Compose service on weavenet's networks by its label {COMPOSE_SERVICE}"
        else:
            cause = f"the namespace {policy.namespace} has none on weavenet's networks"
            advice = "for Compose, metadata.namespace must name a project that 'weave compose-up' has started"
        if namespaces:
            advice = f"with another metadata.namespace, its selector would match in: {namespaces}"
        return f": {cause}; {advice}"

    # One policy.

    def _description(self, policy: Policy, selected: Sequence[WorkloadId]) -> Iterator[str]:
        selection, sample = self._selection, selected[:EXAMINED_MAX]
        owners = frozenset(selected)
        services = (service for project in selection.unattached.values() for service in project)
        if sidecars := listed(selection.service_name(service) for service in services if service.owner in owners):
            yield f"it also applies to their sidecars: {sidecars}"
        for is_into, direction in DIRECTIONS:
            yield from (f"{direction}: {text}" for text in self._rules(policy, is_into=is_into))
        workloads = [selection.workloads[key] for key in sample]
        # Each direction is looked up once for the other policies, and twice for the bridges.
        selection.budget.spend(6 * sum(map(self._after.candidate_count, workloads)))
        yield from self._bridges(policy, sample)
        others = listed(
            other.title
            for workload in workloads
            for is_into, _ in DIRECTIONS
            for other, _ in self._after.selecting(workload, is_into=is_into)
            if other is not policy
        )
        if others:
            yield f"other policies select the same containers, and also apply: {others}"

    def _rules(self, policy: Policy, *, is_into: bool) -> Iterator[str]:
        rules = policy.rules(is_into=is_into)
        if not rules:
            yield "not restricted by this policy" if rules is None else "it allows nothing"
            return
        for rule in rules[:RULES_SHOWN]:
            ports = listed(map(_ports_text, rule.ports)) or "everything"
            if rule.peers not in self._peer_texts:
                self._peer_texts[rule.peers] = self._peers(rule)
            yield f"it {VERBS[rule.action]} {ports} {'from' if is_into else 'to'} {self._peer_texts[rule.peers]}"
        if len(rules) > RULES_SHOWN:
            yield f"and {len(rules) - RULES_SHOWN} more rules"
        if not policy.namespace:
            # Unlike a NetworkPolicy, a ClusterNetworkPolicy does not isolate the containers that it selects.
            yield "other traffic is not restricted by this policy"

    def _peers(self, rule: Rule) -> str:
        if rule.peers is None:
            return "anywhere"
        names: list[str] = []
        for peer in rule.peers:
            if isinstance(peer, Block):
                excepts = listed(map(str, peer.excepts))
                names.append(f"{peer.cidr} (except {excepts})" if excepts else str(peer.cidr))
            else:
                containers = [self._selection.name(key) for key in self._selection.matching(peer)]
                self._selection.budget.spend(2 * len(containers))
                names += containers or ["a selector that matches no container"]
        return listed(names)

    def _bridges(self, policy: Policy, sample: Sequence[WorkloadId]) -> Iterator[str]:
        gaps = listed(gap for key in sample for gap in self._open_interfaces(policy, key))
        records = filter(None, map(self._selection.records.get, sample))
        if policy.covers_all:
            yield f"Docker's bridges: covered, except for {gaps}" if gaps else "Docker's bridges: covered"
        elif gaps:
            yield f"Docker's bridges: not covered, so published ports and external traffic stay open for {gaps}"
            yield f"to cover them, add 'annotations: {{{INTERFACES}: {ALL}}}' to its metadata"
        elif any(record.other_networks for record in records):
            yield "Docker's bridges: covered through another policy's annotation"
        else:
            yield "Docker's bridges: not covered by this policy"

    def _open_interfaces(self, policy: Policy, key: WorkloadId) -> Iterator[str]:
        record = self._selection.records.get(key)
        for is_into, _ in DIRECTIONS:
            if record is None or policy.rules(is_into=is_into) is None:
                continue
            if networks := open_networks(self._snapshot.facts, self._after, PeerName(key[0]), record, is_into=is_into):
                yield f"{self._selection.name(key)} ({networks_text(networks)})"

    def _names(self, keys: Iterable[WorkloadId]) -> str:
        return listed(map(self._selection.name, keys))

    # The whole file.

    def _changes(self, *, is_complete: bool) -> Iterator[str]:
        examined = OrderedSet(list(self._affected)[:EXAMINED_MAX])
        comparison = Comparison(self._snapshot, self._selection, self._before, self._after)
        comparison.examine(examined)
        omitted = list(comparison.omitted)
        if len(self._affected) > len(examined):
            omitted.insert(0, f"{len(self._affected) - len(examined)} of {len(self._affected)} affected containers")
        if not is_complete:
            omitted.insert(0, "the rest of the file")
        for title, lines in (("The file cuts:", comparison.cut), ("The file opens:", comparison.opened)):
            if lines:
                yield title
                yield from (f"  {line}" for line in _first(list(lines)))
        if omitted:
            yield "Not examined:"
            yield from (f"  {line}" for line in _first(omitted))
        elif not comparison.cut and not comparison.opened:
            yield "The file changes none of the compared paths."
        reached, hosts = self._snapshot.context.network.reached, self._selection.hosts
        if unreachable := listed(hosts.of(PeerName(peer)) for peer, _ in examined if peer not in reached):
            yield f"These hosts are unreachable, and keep their policies until they return: {unreachable}"
        yield SCOPE


def _tables(snapshot: Snapshot, workloads: dict[WorkloadId, Workload], known: Mapping[PolicyId, Known]) -> Tables:
    tables = snapshot.policy.tables.without_policies(workloads)
    for (key, cluster), item in known.items():
        if isinstance(item.content, Policy):
            tables.set_policy((key, cluster), item.content)
        else:
            tables.set_namespace(*item.content, cluster)
    return tables


def _first(lines: list[str]) -> list[str]:
    return lines if len(lines) <= LINES_SHOWN else [*lines[:LINES_SHOWN], f"and {len(lines) - LINES_SHOWN} more"]


def _ports_text(ports: Ports) -> str:
    if ports.name:
        return f"the port named {ports.name} (Docker's ports have no names)"
    protocol = PROTOCOL_NAMES[ports.protocol]
    if ports == Ports(ports.protocol):
        return f"all {protocol.upper()} ports"
    return f"{ports.first}/{protocol}" if ports.first == ports.last else f"{ports.first}-{ports.last}/{protocol}"
