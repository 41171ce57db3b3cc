"""Enforces network policy on this host: says what the kernel should hold for policies and containers.

The replica calls `facts_changed` after facts have changed, and passes on what the kernel reports. The `Reconciler` does
the rest. It gets two kinds of objects from here:

- `PolicyPort` and `EgressFirewall` are compared with what the kernel holds, like all objects.
- The tables for the whole cluster may have 50,000 entries. So they are compared once, and again after a failure. From
  then on the reconciler takes what has changed (`take_change`), and writes it ahead of everything else.

None of these exist while the network has no policy. Invariants:

- A container that a policy selects has its `PolicyPort` before its interface comes up.
- A `PolicyPort` gets another set only after the rules of that set were written, and the rules of the old set go when no
  `PolicyPort` has it any more.

If the kernel refuses a change of the tables, the containers concerned can do less until it is repaired, never more.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from core.component import Component
from core.context import Context
from core.events import (
    KernelDumped,
    OpsDone,
    PolicyDropsExplain,
    PolicyExplain,
    PolicyRemove,
    PolicySet,
    RemotePodsListed,
)
from core.facts.keys import attachment_key, enforced_key, node_key
from core.facts.types import AttachmentRecord, EnforcedRecord, NodeRecord, gone, put
from core.kernel.objects import Endpoint, KernelObject, LibnetworkVeth
from core.kernel.plan import EXPOSED
from core.kernel.policy_objects import NO_SET, EgressFirewall, PolicyChange, PolicyPort, PolicyTables
from core.kernel.reconciler import Reconciler
from core.policy.containers import Containers, set_remote_pods
from core.policy.drops import drops_text
from core.policy.explain import AmbiguousTarget, explain
from core.policy.model import Policy
from core.policy.outside import outside_rules
from core.policy.registry import PolicyId, PolicyRegistry
from core.policy.status import PolicyStatus, describe
from core.policy.tables import Tables
from core.types import RequestId, address_text, cidr_of

REPORT_TIMER = "policy/report"
REPORT_MS = 2_000
"""From a change to the report that it is enforced. Policies often change together, and every host reports to all."""

PolicyCommand = PolicySet | PolicyRemove | PolicyExplain | PolicyDropsExplain


class Enforcement(Component):
    """Network policy of one host."""

    timers = (REPORT_TIMER,)

    def __init__(self, context: Context, reconciler: Reconciler) -> None:
        self._context = context
        self._reconciler = reconciler
        self.registry = PolicyRegistry(context)
        universe = context.config.universe
        self.tables = Tables(() if universe is None else tuple(universe.parts))
        self._containers: Containers | None = None
        self._gate: EgressFirewall | None = None
        self._is_report_due = False
        self._writer_state: tuple[object, ...] = ()
        self._writes = False

    @property
    def is_active(self) -> bool:
        """Say whether there is any policy."""
        return bool(self.tables.policies)

    @property
    def trouble(self) -> str:
        """Why the kernel does not enforce the present policies completely; empty if it does."""
        failure = self._reconciler.policy_failure
        return "" if failure is None else failure.result.why

    def is_writer(self) -> bool:
        """Return whether this host copies the policies of its Kubernetes cluster into facts. O(nodes) after changes."""
        context = self._context
        state = (context.nodes, context.network.reached, context.facts.version(NodeRecord))
        if state != self._writer_state:
            self._writer_state, self._writes = state, self._is_first()
        return self._writes

    def take_change(self) -> PolicyChange | None:
        """Return what has changed in the tables since the last call; None if nothing has."""
        change = self.tables.take_change() if self.tables.has_changed else PolicyChange((), ())
        return change if change.written or change.removed else None

    def facts_changed(self) -> None:
        """Take in changed facts. Cheap if there are none that concern policy."""
        if self.registry.has_pending_copies and self.is_writer():
            self.registry.copy_listed()
        changed = self.registry.take_changed()
        if self._containers is None:
            if not changed or not self._context.config.datapath:
                return
            self._containers = Containers(self._context, self.tables)
            self._reconciler.follow_policy()
        if changed or self._containers.has_news:
            self._take_in(changed, self._containers)
        if self._enforced() != self._reported() and not self._is_report_due:
            self._is_report_due = True
            self._context.timer(REPORT_TIMER, REPORT_MS)

    def remote_pods_listed(self, event: RemotePodsListed) -> None:
        """Apply the labels of pods on nodes that still run Weave Net."""
        set_remote_pods(self.tables, event)
        self._settle()

    def _take_in(self, changed: tuple[PolicyId, ...], containers: Containers) -> None:
        """Take in changed policies and containers."""
        was_active = self.is_active
        self._hold_sets()
        for each in changed:
            known, (key, cluster) = self.registry.known.get(each), each
            content = None if known is None else known.content
            self.tables.set_policy(each, content if isinstance(content, Policy) else None)
            if key.endswith("/"):
                labels = content[1] if isinstance(content, tuple) else {}
                self.tables.set_namespace(key.split("/")[1], labels, cluster)
        containers.refresh()
        self._refresh(is_all=was_active != self.is_active)

    def applied(self, objects: Iterable[KernelObject]) -> Iterator[KernelObject]:
        """Yield the objects of interfaces, and the `PolicyPort` of each that has one."""
        for item in objects:
            yield item
            if isinstance(item, Endpoint | LibnetworkVeth) and self.is_active:
                port = self._port_of(item)
                if port is not None:
                    yield port

    def desired_objects(self) -> tuple[KernelObject, ...]:
        """Return what belongs to the host itself."""
        return () if self._gate is None else (self._gate,)

    # What the kernel says. The reconciler has taken it in already.

    def kernel_dumped(self, event: KernelDumped) -> None:
        """Take in the tables as the kernel holds them, or the sets that interfaces have."""
        for item in event.objects:
            if isinstance(item, PolicyTables):
                self.tables.compare(item.entries)
        self._settle()

    def ops_done(self, event: OpsDone) -> None:
        """Take in the sets that interfaces have now."""
        if any(isinstance(op.object, PolicyPort | Endpoint | LibnetworkVeth) for op, _ in event.results):
            self._settle()

    def perform(self, request: RequestId, command: PolicyCommand) -> None:
        """Carry out and answer a command."""
        match command:
            case PolicySet() | PolicyRemove():
                self.registry.perform(request, command)
            case PolicyDropsExplain(drops):
                self._context.answer(request, drops_text(self._context, self.tables, drops))
            case PolicyExplain():
                try:
                    text = "allowed: there is no network policy\n"
                    if self._containers is not None:
                        text = explain(self._context, self.registry, self.tables, command)
                    self._context.answer(request, text)
                except AmbiguousTarget as error:
                    self._context.refuse(request, str(error))

    def describe(self) -> PolicyStatus | None:
        """Return the status for people and scripts; None if there is no policy. O(policies and containers here)."""
        return describe(self._context, self.registry, self.tables, self.trouble) if self.registry.known else None

    def timer(self, name: str) -> None:
        """Tell others what is enforced here."""
        self._is_report_due, enforced = False, self._enforced()
        if enforced != self._reported() and self._context.room:
            record = EnforcedRecord(enforced)
            self._context.write(put(enforced_key(), record) if enforced else gone(enforced_key(), EnforcedRecord))

    # Internal.

    def _enforced(self) -> str:
        """Return the digest of the policies that the kernel enforces; empty if there are none, or not all."""
        is_whole = self._reconciler.knows_policy and not self.trouble and bool(self.registry.known)
        return f"{self.registry.digest:016x}" if is_whole else ""

    def _reported(self) -> str:
        record = self._context.facts.get(self._context.me, enforced_key(), EnforcedRecord)
        return "" if record is None else record.digest

    def _is_first(self) -> bool:
        """Say whether this host has the lowest name of the nodes that can be reached."""
        context = self._context
        own = context.facts.get(context.me, node_key(), NodeRecord) if context.nodes else None
        if own is None:
            return False
        others = (peer for peer, _, node in context.facts.all(NodeRecord) if node.cluster == own.cluster)
        return not any(peer < context.me and context.network.reachable(peer) for peer in others)

    def _refresh(self, *, is_all: bool) -> None:
        """Compute what follows from changes, and have the interfaces compared that it concerns."""
        self.tables.refresh()
        # The rules of a set never change, so neither does the gate while all containers keep theirs.
        gate = self._make_gate() if self.tables.moved or is_all else self._gate
        moved = dict(self.tables.moved)
        self.tables.moved.clear()
        if is_all:
            self._gate = gate
            self._context.kernel.dirty()
            return
        ports = (self._reconciler.policy_ports() or ()) if moved else ()
        owners = [(port.container, port.ifname) for port in ports if (self._context.me, port.container) in moved]
        if self._containers is not None:
            # The kernel may be about to make an interface with the policy from before.
            owners.extend(interface for each in moved for interface in self._containers.interfaces_of(each))
        if gate != self._gate:
            self._gate = gate
            owners.append(EXPOSED)
        if owners:
            self._context.kernel.dirty(*owners)

    def _settle(self) -> None:
        """Drop the sets that no container has any more."""
        if self._containers is not None:
            self._hold_sets()
            self._refresh(is_all=False)

    def _hold_sets(self) -> None:
        """Keep the sets that interfaces in the kernel have."""
        ports = self._reconciler.policy_ports()
        if ports is not None:
            self.tables.hold(each for port in ports for each in (port.into, port.out_of) if each != NO_SET)

    def _port_of(self, item: Endpoint | LibnetworkVeth) -> PolicyPort | None:
        """Return the policy of an interface; None while it keeps having none."""
        me = (self._context.me, item.container)
        workload, sets = self.tables.classes.workloads.get(me), self.tables.sets_of(me)
        if workload is None:
            observed = self._reconciler.observed_of((item.container, item.ifname))
            return next((one for one in observed if isinstance(one, PolicyPort)), None)
        key = attachment_key(item.container, item.ifname)
        record = self._context.facts.get(self._context.me, key, AttachmentRecord)
        own = () if record is None else record.addresses
        addresses = tuple(sorted(address_text(cidr_of(text).address) for text in own))
        return PolicyPort(item.container, item.ifname, item.host_ifname, sets.into, sets.out_of, addresses)

    def _make_gate(self) -> EgressFirewall | None:
        sources = {
            address_text(address): self.tables.sets_of(each).out_of
            for each in self.tables.local()
            for address in self.tables.classes.workloads[each].addresses
            if self.tables.sets_of(each).out_of != NO_SET and self.tables.holder(address, at=each[0]) == each
        }
        if not sources:
            return None
        rules = tuple(outside_rules(self.tables, set_id) for set_id in sorted(dict.fromkeys(sources.values())))
        universe = self._context.config.universe
        networks = () if universe is None else tuple(map(str, universe.parts))
        return EgressFirewall(networks, tuple(sorted(sources.items())), rules)
