"""Checks the simulator's invariant I38: also during faults, what a policy or a network forbids never arrives.

The `RULES` say which packets are forbidden, and which hosts must drop them. Once those have had `ENFORCED_US` to do so,
a single delivery is a violation, whatever happens to paths, disks and agents. Each second, a few packets are sent in
turn. A host is exempt:

- While its kernel fails or has been damaged, because it cannot keep its maps. I42 and I8 limit that time.
- For a peer whose address and labels have not reached it, or whose address it knows twice. I41 limits the first case.
"""

from collections import Counter
from collections.abc import Iterator
from itertools import permutations
from typing import NamedTuple

from core.facts.keys import attachment_key
from core.facts.types import AttachmentRecord
from core.policy.equivalence_classes import Workload
from core.replica import Replica
from core.types import Address, address_text, cidr_of, is_v4
from sim.checks import traffic
from sim.checks.deadlines import Conditions
from sim.checks.expected_policies import published_workload
from sim.checks.policies import TESTED_PORTS
from sim.checks.traffic import Container
from sim.checks.working_paths import HOSTS_MAX
from sim.expected.state import Violation
from sim.world.host import Host
from sim.world.packet_filter import Packet
from sim.world.packets import Plug

ENFORCED_US = 2_000_000
"""A working host needs milliseconds to change its kernel, and this check sees it only once a second."""
CONTAINERS_MAX, PACKETS_MAX = 2, 3
"""The containers of each host that take part, and the packets per second. I17 and I28 cover the other containers."""


def networks_are_isolated(sender: Container, receiver: Container, packet: Packet) -> tuple[Container, ...]:
    """Containers on different networks exchange nothing. Either host may be the one that drops the packet."""
    return (sender, receiver) if traffic.are_neighbours(sender, receiver, packet) is False else ()


def ingress_is_enforced(sender: Container, receiver: Container, packet: Packet) -> tuple[Container, ...]:
    """The receiver's host enforces the ingress rules that have reached it, whatever the sender's host knows."""
    return () if traffic.may_enter(sender, receiver, packet) else (receiver,)


def egress_is_enforced(sender: Container, receiver: Container, packet: Packet) -> tuple[Container, ...]:
    """The sender's host enforces the egress rules that have reached it, whatever the receiver's host knows."""
    return () if traffic.may_leave(sender, receiver, packet) else (sender,)


RULES = {
    "they are on different networks": networks_are_isolated,
    "an ingress policy forbids it": ingress_is_enforced,
    "an egress policy forbids it": egress_is_enforced,
}
"""Each returns the containers whose hosts must drop a packet; none if it allows the packet."""


class _End(NamedTuple):
    """A container at one end of a packet. If any of this changes, its hosts need time again."""

    host: int
    disk: object
    plug: Plug
    workload: Workload


class _Forbidden(NamedTuple):
    """A packet that must not arrive."""

    sender: _End
    receiver: _End
    packet: Packet
    why: str
    enforcers: tuple[int, ...]


class ForbiddenTrafficChecks:
    """Sends packets that must not arrive."""

    def __init__(self, conditions: Conditions) -> None:
        self._conditions = conditions
        self._simulation = conditions.simulation
        self._world = conditions.simulation.world
        self._inputs: list[object] = []
        self._due_us: dict[_Forbidden, int] = {}
        self._checked_us = 0
        self._sent_count = 0

    def probe(self) -> None:
        """Check I38. Raises: Violation."""
        simulation, writes = self._simulation, self._simulation.expected.writes
        has_restrictions = simulation.has_named_networks or writes.by_key or writes.outside_model
        if not (has_restrictions and simulation.scenario.kernels) or len(self._world.hosts) > HOSTS_MAX:
            return
        self._update_packets()
        self._postpone()
        self._checked_us = self._world.now_us
        due = [item for item, due_us in self._due_us.items() if due_us <= self._checked_us]
        for _ in due[:PACKETS_MAX]:
            self._sent_count += 1
            self._send(due[self._sent_count % len(due)])

    def _update_packets(self) -> None:
        """Find the forbidden packets again if anything has changed on which they depend."""
        hosts = [host for host in self._world.hosts if self._conditions.paths.has_intact_kernel(host)]
        inputs = list(map(self._inputs_of, hosts))
        if inputs == self._inputs:
            return
        self._inputs, before = inputs, self._due_us
        due_us = self._world.now_us + ENFORCED_US
        self._due_us = {item: before.get(item, due_us) for item in self._forbidden(hosts)}
        # What a kernel enforces outlasts its agent, and the next agent gets no time in which it may lapse.
        stopped = [host.index for host in hosts if host.replica is None]
        for item in before:
            if item.sender.host == item.receiver.host and item.sender.host in stopped and not self._is_outdated(item):
                self._due_us[item] = before[item]

    def _is_outdated(self, item: _Forbidden) -> bool:
        """Return whether a policy or a label that has arrived since the last check may allow a packet within a host."""
        expected, host = self._simulation.expected, item.sender.host
        if expected.writes.at_host[host].policy_added_us >= self._checked_us:
            return True
        ends = (item.sender, item.receiver)
        return any(expected.pods.is_relabelled(host, end.plug.endpoint[0], end.workload.labels) for end in ends)

    def _inputs_of(self, host: Host) -> object:
        revision = None if host.replica is None else host.replica.facts.revision
        expected = self._simulation.expected
        listed, labels = expected.writes.at_host[host.index].listed, expected.pods.sure(host.index)
        running = [user.name for user in expected.users[host.index].values() if user.is_running]
        return host.index, host.life, revision, listed, labels, running, host.kernel.tables().plugs

    def _postpone(self) -> None:
        """Restart the time for the restrictions that their hosts cannot have installed yet."""
        for host in self._world.hosts:
            # A policy may have been removed and applied again since the last check.
            has_changed = self._simulation.expected.writes.at_host[host.index].policies_changed_us >= self._checked_us
            if not has_changed and self._conditions.can_act(host):
                continue
            for item, due_us in self._due_us.items():
                is_new = has_changed or due_us > self._checked_us
                if is_new and host.index in item.enforcers:
                    self._due_us[item] = self._world.now_us + ENFORCED_US

    def _forbidden(self, hosts: list[Host]) -> Iterator[_Forbidden]:
        replicas = [(host, host.replica) for host in hosts if isinstance(host.replica, Replica)]
        containers = [item for host, _ in replicas for item in self._containers_of(host)]
        known = {host.index: list(_known_to(replica, containers)) for host, replica in replicas}
        for sender, receiver in permutations(containers, 2):
            ends = _end_of(sender), _end_of(receiver)
            for packet, why, enforcers in _denials(sender, receiver):
                if all(end in known[index] for end in ends for index in enforcers):
                    yield _Forbidden(*ends, packet, why, enforcers)
                    break

    def _containers_of(self, host: Host) -> list[Container]:
        """Return the oldest running containers of a host."""
        plugs = {plug.endpoint[0]: plug for plug in self._world.traffic.plugs(host)}
        users = self._simulation.expected.users[host.index].values()
        running = [user for user in users if user.is_running and user.interface_owner in plugs]
        containers = (
            traffic.container_of(self._simulation, host, plugs[user.interface_owner], user.network)
            for user in running[:CONTAINERS_MAX]
        )
        return [container for container in containers if container.cidrs]

    def _send(self, item: _Forbidden) -> None:
        sender, receiver, packet = item.sender, item.receiver, item.packet
        source, target = self._world.hosts[sender.host], self._world.hosts[receiver.host]
        if sender.plug not in self._world.traffic.plugs(source):
            return
        trace = self._world.traffic.trace(source, sender.plug, receiver.plug.mac, packet)
        if (receiver.host, receiver.plug.endpoint) in trace.copies:
            raise Violation(
                f"I38: a packet from {sender.plug.endpoint[0]} on {source.name} to {address_text(packet.target)} "
                f"({packet.protocol}/{packet.port}) reaches {receiver.plug.endpoint[0]} on {target.name}, "
                f"although {item.why}"
            )


def _denials(sender: Container, receiver: Container) -> Iterator[tuple[Packet, str, tuple[int, ...]]]:
    """Yield the forbidden packets between two containers, each with the reason and the hosts that must drop it."""
    source, target = sender.cidrs[0].address, receiver.cidrs[0].address
    if is_v4(source) != is_v4(target):
        return
    for service in TESTED_PORTS if sender.egress or receiver.ingress else TESTED_PORTS[:1]:
        packet = Packet(source, target, *service)
        for why, rule in RULES.items():
            if enforcers := rule(sender, receiver, packet):
                yield packet, why, tuple(container.host.index for container in enforcers)


def _known_to(replica: Replica, containers: list[Container]) -> Iterator[_End]:
    """Yield the containers whose address and labels have reached a host, unless it knows that address twice."""
    uses = Counter(address for _, _, record in replica.facts.all(AttachmentRecord) for address in _addresses(record))
    for container in containers:
        peer, endpoint, address = container.host.config.peer, container.plug.endpoint, container.cidrs[0].address
        record = replica.facts.get(peer, attachment_key(*endpoint), AttachmentRecord)
        if record is None or address not in _addresses(record) or uses[address] > 1:
            continue
        if container.host.replica is replica or published_workload(replica, peer, endpoint[0]) == container.workload:
            yield _end_of(container)


def _addresses(record: AttachmentRecord) -> list[Address]:
    return [cidr_of(text).address for text in record.addresses]


def _end_of(container: Container) -> _End:
    return _End(container.host.index, container.host.disk.lifetime, container.plug, container.workload)
