"""Checks the simulator's invariant I28: packets reach exactly the containers that networks and policies allow.

Once the hosts have converged, containers send IP packets to each other, by unicast and multicast. They send to the
receiver's MAC address directly, as with a route that was added by hand. The scenario says which network a container is
on. Containers with a conflict that hosts must report (I2, I26) are not compared.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import product
from typing import NamedTuple

from core.policy.equivalence_classes import Workload
from core.policy.model import Policy
from core.replica import Replica
from core.types import Cidr, address_of, address_text, cidr_of, is_v4
from sim.checks.expected_policies import HostPolicies, expected_policies, expected_workload
from sim.checks.policies import TESTED_PORTS
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.packet_filter import Packet
from sim.world.packets import PacketTrace, Plug

GROUP, GROUP_MAC = address_of("239.1.2.3"), "01:00:5e:01:02:03"
ALIKE_MAX = 2
"""The number of tested containers that have the same host, network and policies."""


class Container(NamedTuple):
    """A running container with an interface."""

    host: Host
    plug: Plug
    cidrs: tuple[Cidr, ...]
    network: str
    """Its named network; empty if only its subnets define its neighbours."""
    workload: Workload
    enforced: HostPolicies
    """All that its host must enforce. Of that, `ingress` and `egress` select this container."""
    ingress: list[Policy]
    egress: list[Policy]


def unfinished(simulation: Simulation, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
    """Yield a problem for each packet that is wrongly delivered or dropped."""
    containers = list(_containers(simulation, replicas))
    has_policies = any(container.enforced.policies for container in containers)
    for sender, service in product(containers, TESTED_PORTS if has_policies else TESTED_PORTS[:1]):
        others = [other for other in containers if other is not sender]
        for source in (cidr.address for cidr in sender.cidrs):
            if is_v4(source):
                yield from _send(simulation, sender, others, GROUP_MAC, Packet(source, GROUP, *service))
            for other, target in ((item, cidr.address) for item in others for cidr in item.cidrs):
                if is_v4(source) == is_v4(target):
                    yield from _send(simulation, sender, [other], other.plug.mac, Packet(source, target, *service))


def container_of(simulation: Simulation, host: Host, plug: Plug, network: str) -> Container:
    """Return the container at an interface of a running host."""
    assert isinstance(host.replica, Replica), "its agent is running"
    cidrs = tuple(map(cidr_of, host.kernel.addresses_of(plug.endpoint)))
    workload = expected_workload(simulation, host, host.replica, plug.endpoint[0])
    enforced = expected_policies(simulation, host, host.replica)
    ingress, egress = enforced.selecting(workload, is_into=True), enforced.selecting(workload, is_into=False)
    return Container(host, plug, cidrs, network, workload, enforced, ingress, egress)


def allowed_packet(sender: Container, other: Container) -> Packet | None:
    """Return a packet that networks and policies allow from one container to another; None if there may be none."""
    for source, target in product(sender.cidrs[:1], other.cidrs[:1]):
        packet = Packet(source.address, target.address, *TESTED_PORTS[0])
        if source != target and are_neighbours(sender, other, packet) and _do_policies_allow(sender, other, packet):
            return packet
    return None


def are_neighbours(sender: Container, other: Container, packet: Packet) -> bool | None:
    """Return whether a packet stays within one network; None if the subnets conflict, or overlap only in part."""
    ours, theirs = ([cidr.subnet for cidr in item.cidrs] for item in (sender, other))
    if not any(one.lo in two or two.lo in one for one, two in product(ours, theirs)):
        return None if sender.network and sender.network == other.network else False
    is_inside = any(
        packet.source in it and (packet.target in it or packet.target == GROUP) for it in ours if it in theirs
    )
    return True if is_inside and sender.network == other.network else None


def may_leave(sender: Container, other: Container, packet: Packet) -> bool:
    """Return whether the sender's egress policies allow a packet."""
    target = Workload(None) if packet.target == GROUP else other.workload
    return sender.enforced.allows(sender.egress, (packet.target, target), packet[2:], is_into=False)


def may_enter(sender: Container, other: Container, packet: Packet) -> bool:
    """Return whether the receiver's ingress policies allow a packet."""
    return other.enforced.allows(other.ingress, (packet.source, sender.workload), packet[2:], is_into=True)


def drops_text(hosts: Sequence[Host], trace: PacketTrace) -> str:
    """Describe where and why the first copies of a frame were dropped."""
    drops = (f"dropped at {hosts[drop.host].name}, {drop.why}: {drop.about}" for drop in trace.drops[:3])
    return "; ".join(drops) or "not delivered"


def _containers(simulation: Simulation, replicas: list[tuple[Host, Replica]]) -> Iterator[Container]:
    every = []
    for host, _ in replicas:
        networks = {user.endpoint: user.network for user in simulation.expected.users[host.index].values()}
        for plug in simulation.world.traffic.plugs(host):
            every.append(container_of(simulation, host, plug, networks.get(plug.endpoint[0], "")))
    uses, alike = Counter(cidr.address for item in every for cidr in item.cidrs), Counter[object]()
    for item in every:
        port = item.host.kernel.tables().filter.ports.get(item.plug.endpoint)
        kind = (item.host.index, item.network, item.plug.membership, item.workload, port and (port.into, port.out_of))
        alike[kind] += 1
        if alike[kind] <= ALIKE_MAX and all(uses[cidr.address] == 1 for cidr in item.cidrs):
            yield item


def _send(
    simulation: Simulation, sender: Container, others: list[Container], mac: str, packet: Packet
) -> Iterator[str]:
    trace = simulation.world.traffic.send(sender.host, sender.plug, mac, packet=packet)
    for other in others:
        if (is_one_network := are_neighbours(sender, other, packet)) is None:
            continue
        is_wanted = is_one_network and _do_policies_allow(sender, other, packet)
        if is_wanted != ((other.host.index, other.plug.endpoint) in trace.copies):
            start, end = (f"{item.plug.endpoint[0]} on {item.host.name}" for item in (sender, other))
            what = f"a packet from {start} to {address_text(packet.target)} ({packet.protocol}/{packet.port})"
            if is_wanted:
                yield f"I28: {what} does not reach {end}: {trace.drops[:3]}"
            else:
                yield f"I28: {what} reaches {end}, {'against a policy' if is_one_network else 'on another network'}"


def _do_policies_allow(sender: Container, other: Container, packet: Packet) -> bool:
    return may_leave(sender, other, packet) and may_enter(sender, other, packet)
