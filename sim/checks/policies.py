"""Checks the simulator's invariant I17: no kernel forwards traffic that the network policies known to its host deny.

The kernel's maps are evaluated as the eBPF programs would, and compared with a direct evaluation of the policies. A
change takes time to reach the kernel, especially if operations fail, so a difference is a violation only if it
persists. An interface must have its policies as soon as it comes up, unless they have just changed.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import product

from core.facts.keys import attachment_key, node_key
from core.facts.types import AttachmentRecord, NodeRecord
from core.kernel.objects import ContainerAddress, ContainerLinkUp, Op, OpResult, Refused, RetryLater, Verb
from core.kernel.policy_objects import NO_SET
from core.policy.equivalence_classes import Workload
from core.policy.model import Block, Policy, Rule, evaluate, names_port, order
from core.policy.parse_network_policy import DEFAULT_NAMESPACE
from core.policy.workloads import workload_of
from core.replica import Replica
from core.types import Address, Subnet, address_text, cidr_of, is_v4
from sim.expected.state import Violation
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.packets import EndpointId

SETTLED_US = 10_000_000
"""Time after a policy change until all earlier decisions have reached the kernel."""
LASTS_US = 80_000_000
"""A difference that persists this long is a violation. It allows for several retries."""
CHECK_US = 10_000_000
"""Interval between comparisons, which are slow."""
OTHERS_MAX = 12
"""Number of peer addresses that each container is tested against."""
TESTED_PORTS = ((6, 80), (6, 81), (17, 53), (1, 0))
"""The protocols and ports that are tested."""
UNKNOWN = Workload(DEFAULT_NAMESPACE, (("app", "a"),))
"""A neighbour on a named network of which a host has not heard yet. It must not escape the policies that deny it."""


class PolicyChecks:
    """Checks the hosts that have network policies."""

    def __init__(self, simulation: Simulation) -> None:
        self._world = simulation.world
        self._revisions: dict[int, tuple[int, int]] = {}
        self._since_us: dict[tuple[int, str], int] = {}
        self._checked_us = -CHECK_US

    def applied(self, host: Host) -> None:
        """Record when a host's policies change."""
        if isinstance(host.replica, Replica):
            revision = host.replica.policy.registry.revision
            if self._revisions.get(host.index, (-1, 0))[0] != revision:
                self._revisions[host.index] = revision, self._world.now_us

    def operated(self, host: Host, op: Op, result: OpResult) -> None:
        """Check that an interface has its policies when it comes up."""
        item = op.object
        if (
            isinstance(item, ContainerLinkUp)
            and op.verb is not Verb.REMOVE
            and not isinstance(result, RetryLater | Refused)
        ):
            self.check_protected(host, (item.container, item.ifname))

    def check_protected(self, host: Host, endpoint: EndpointId) -> None:
        """Check that an interface has its policies, unless another process has deleted them. Raises: Violation."""
        replica, (_, since_us) = host.replica, self._revisions.get(host.index, (0, self._world.now_us))
        if not isinstance(replica, Replica) or self._world.now_us - since_us < SETTLED_US:
            return
        workload = replica.policy.tables.classes.workloads.get((host.config.peer, endpoint[0]))
        if workload is None or endpoint in host.kernel.meddled:
            return
        port = host.kernel.tables().filter.ports.get(endpoint)
        for is_into in (True, False):
            number = NO_SET if port is None else port.into if is_into else port.out_of
            if selecting(replica, workload, is_into=is_into) and number == NO_SET:
                raise Violation(f"I17: {endpoint[0]} at {host.name} is up, but the kernel has no policy for it")

    def snapshot(self) -> None:
        """Check that no denied traffic passes for long."""
        now_us, before = self._world.now_us, self._since_us
        if now_us < self._checked_us + CHECK_US:
            return
        self._since_us, self._checked_us = {}, now_us
        for host in self._world.hosts:
            if not isinstance(host.replica, Replica) or host.is_paused:
                continue
            for leak in leaks(host, host.replica):
                since_us = self._since_us[host.index, leak] = before.get((host.index, leak), now_us)
                if now_us - since_us > LASTS_US:
                    raise Violation(f"I17: {leak} at {host.name} for {LASTS_US // 1_000_000} s")

    def unfinished(self, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
        """Describe the kernels whose policy maps differ from the desired state."""
        for host, replica in replicas:
            if replica.policy.is_active and host.kernel.policy != replica.policy.tables.entries:
                yield f"the policy tables of {host.name} are not as desired"
            yield from (f"I17: {leak} at {host.name}" for leak in leaks(host, replica))
            yield from _wrong_holders(host, replica, [other for other, _ in replicas])


def _wrong_holders(host: Host, replica: Replica, members: list[Host]) -> Iterator[str]:
    """Yield the addresses that a host's policy maps attribute to the wrong container."""
    tables, peers = replica.policy.tables, [other.config.peer for other in members]
    for key, workload in tables.classes.workloads.items():
        for address in workload.addresses if key[0] in peers and workload.namespace is not None else ():
            text = address_text(address)
            holders = [
                (other.config.peer, item.container)
                for other in members
                for item in other.kernel.using(text)
                if isinstance(item, ContainerAddress)
            ]
            if tables.holder(address) == key and holders and key not in holders:
                yield f"{host.name} attributes {text} to {key[1]} in its policies, but {holders[0][1]} has it"


def leaks(host: Host, replica: Replica) -> Iterator[str]:
    """Yield the traffic that a host's kernel allows although the policies known to that host deny it."""
    if not replica.policy.is_active:
        return
    known, me = replica.policy.tables.classes.workloads, host.config.peer
    tables, holder = host.kernel.tables(), replica.policy.tables.holder
    given = ((address, key) for key, workload in known.items() for address in workload.addresses)
    others = [(address, known[key]) for address, key in given if holder(address) == key][:OTHERS_MAX]
    for endpoint in (plug.endpoint for plug in tables.plugs.values() if plug.is_up):
        own, port = known.get((me, endpoint[0])), tables.filter.ports.get(endpoint)
        record = replica.facts.get(me, attachment_key(*endpoint), AttachmentRecord)
        if own is None or record is None:
            continue
        # No host allocates from slot 0.
        unknown = [(Address(cidr_of(text).subnet.lo + 1), UNKNOWN) for text in record.addresses if record.network]
        for is_into in (True, False):
            policies = selecting(replica, own, is_into=is_into)
            number = NO_SET if port is None else port.into if is_into else port.out_of
            for end, service in product((*others, *unknown), TESTED_PORTS) if policies else ():
                passes = end[1] is not own and tables.filter.is_allowed(number, end[0], *service)
                if passes and not is_allowed(replica, policies, end, service, is_into=is_into):
                    other = f"{'from' if is_into else 'to'} {address_text(end[0])}"
                    yield f"{endpoint[0]} allows traffic {other} on {service[0]}/{service[1]}"


def published_workload(replica: Replica, container: str) -> Workload:
    """Return a local container's namespace, labels and cluster, independently of the policy compiler."""
    me = replica.config.peer
    record, node = workload_of(replica.facts, me, container), replica.facts.get(me, node_key(), NodeRecord)
    labels = tuple(text.partition("=")[::2] for text in record.labels) if record else ()
    return Workload(record.namespace if record else DEFAULT_NAMESPACE, labels, cluster=node.cluster if node else "")


def is_allowed(
    replica: Replica, policies: list[Policy], end: tuple[Address, Workload], to: tuple[int, int], *, is_into: bool
) -> bool:
    """Return whether a direct evaluation of the policies allows traffic with a peer."""
    address, other = end
    protocol, port = to

    def matches(rule: Rule) -> bool:
        if rule.ports and not any(names_port(entry, protocol, port, ()) for entry in rule.ports):
            return False
        return rule.peers is None or any(
            peer.has(Subnet(address, 32 if is_v4(address) else 128))
            if isinstance(peer, Block)
            else other.namespace is not None
            and peer.selects(
                replica.policy.tables.classes.labels_of(other.namespace, other.cluster), dict(other.labels)
            )
            for peer in rule.peers
        )

    return evaluate(policies, is_into=is_into, matches=matches).is_allowed


def selecting(replica: Replica, workload: Workload, *, is_into: bool) -> list[Policy]:
    """Return the policies in the registry that select a container."""
    if workload.namespace is None:
        return []
    namespace_labels = replica.policy.tables.classes.labels_of(workload.namespace, workload.cluster)
    contents = (known.content for known in replica.policy.registry.known.values())
    return sorted(
        (
            policy
            for policy in contents
            if isinstance(policy, Policy)
            and policy.rules(is_into=is_into) is not None
            and policy.subject.selects(namespace_labels, dict(workload.labels))
        ),
        key=order,
    )
