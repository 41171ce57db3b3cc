"""Checks the simulator's invariant I17: no kernel forwards traffic that the network policies known to its host deny.

The kernel's maps are evaluated as the eBPF programs would, and compared with a direct evaluation of the policies. A
change takes time to reach the kernel, especially if operations fail, so a difference is a violation only if it
persists. An interface must have its policies as soon as it comes up, unless they have just changed.
"""

from __future__ import annotations

from collections.abc import Iterator

from core.kernel.objects import ContainerAddress, ContainerLinkUp, Op, OpResult, Refused, RetryLater, Verb
from core.kernel.policy_objects import (
    ANY_CLASS,
    NO_SET,
    AddressClass,
    BlockClass,
    ClassId,
    PolicyPort,
    PolicyRule,
    verdict,
)
from core.policy.equivalence_classes import Workload
from core.policy.model import Block, Policy, Rule, evaluate, names_port, order
from core.replica import Replica
from core.types import Address, Subnet, address_text, is_v4, subnet_of
from sim.expected.state import Violation
from sim.simulation import Simulation
from sim.world.host import Host

SETTLED_US = 10_000_000
"""Time after a policy change until all earlier decisions have reached the kernel."""
LASTS_US = 80_000_000
"""A difference that persists this long is a violation. It allows for several retries."""
OTHERS_MAX = 12
"""Number of peer addresses that each container is tested against."""
TESTED_PORTS = ((6, 80), (6, 81), (17, 53), (1, 0))
"""The protocols and ports that are tested."""


class PolicyChecks:
    """Checks the hosts that have network policies."""

    def __init__(self, simulation: Simulation) -> None:
        self._world = simulation.world
        self._revisions: dict[int, tuple[int, int]] = {}
        self._since_us: dict[tuple[int, str], int] = {}

    def applied(self, host: Host) -> None:
        """Record when a host's policies change."""
        if isinstance(host.replica, Replica):
            revision = host.replica.policy.registry.revision
            if self._revisions.get(host.index, (-1, 0))[0] != revision:
                self._revisions[host.index] = revision, self._world.now_us

    def operated(self, host: Host, op: Op, result: OpResult) -> None:
        """Check that an interface has its policies when it comes up."""
        item = op.object
        if not isinstance(item, ContainerLinkUp) or op.verb is Verb.REMOVE or isinstance(result, RetryLater | Refused):
            return
        replica, (_, since_us) = host.replica, self._revisions.get(host.index, (0, self._world.now_us))
        if not isinstance(replica, Replica) or self._world.now_us - since_us < SETTLED_US:
            return
        workload = replica.policy.tables.classes.workloads.get((host.config.peer, item.container))
        ports = [obj for obj in host.kernel.observe() if isinstance(obj, PolicyPort) and obj.key[1:] == item.key[1:]]
        for is_into in (True, False) if workload else ():
            number = (ports[0].into if is_into else ports[0].out_of) if ports else NO_SET
            if workload and _selecting(replica, workload, is_into=is_into) and number == NO_SET:
                raise Violation(f"I17: {item.container} at {host.name} is up, but the kernel has no policy for it")

    def snapshot(self) -> None:
        """Check that no denied traffic passes for long."""
        now_us, before = self._world.now_us, self._since_us
        self._since_us = {}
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
            yield from (f"{leak} at {host.name}" for leak in leaks(host, replica))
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
    objects = host.kernel.observe()
    ports = {item.container: item for item in objects if isinstance(item, PolicyPort)}
    up = dict.fromkeys(item.container for item in objects if isinstance(item, ContainerLinkUp))
    rules = {key: item for key, item in host.kernel.policy.items() if isinstance(item, PolicyRule)}
    holder = replica.policy.tables.holder
    given = ((address, key) for key, workload in known.items() for address in workload.addresses)
    others = [(address, known[key]) for address, key in given if holder(address) == key][:OTHERS_MAX]
    classes = {address: _class_at(host, address) for address, _ in others}
    for container in up:
        own, port = known.get((me, container)), ports.get(container)
        if own is None:
            continue
        for is_into in (True, False):
            policies = _selecting(replica, own, is_into=is_into)
            number = NO_SET if port is None else port.into if is_into else port.out_of
            for address, other in others if policies else ():
                for protocol, to in TESTED_PORTS:
                    passes = verdict(rules, number, classes[address], protocol, to)
                    end, service = (address, other), (protocol, to)
                    if (
                        other is not own
                        and passes
                        and not _is_allowed(replica, policies, end, service, is_into=is_into)
                    ):
                        direction = "from" if is_into else "to"
                        yield f"{container} allows traffic {direction} {address_text(address)} on {protocol}/{to}"


def _is_allowed(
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


def _selecting(replica: Replica, workload: Workload, *, is_into: bool) -> list[Policy]:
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


def _class_at(host: Host, address: Address) -> ClassId:
    exact = host.kernel.policy.get(("address", address_text(address)))
    if isinstance(exact, AddressClass):
        return exact.class_id
    blocks = [(subnet_of(obj.cidr), obj.class_id) for obj in host.kernel.policy.values() if isinstance(obj, BlockClass)]
    around = [(block.size, class_id) for block, class_id in blocks if address in block]
    return min(around)[1] if around else ANY_CLASS
