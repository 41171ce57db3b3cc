"""Checks the simulator's invariant I53 at the end: hosts that hole punching can link are linked, and no others are.

Whether two hosts can be linked follows from their options, their NATs and their clocks. `final_state` calls this module
after convergence, and allows for the longest backoff. `punch_deadlines` checks how soon it happens.
"""

from collections.abc import Iterator
from itertools import combinations

from core.kernel.objects import SLEEVE, Identity, NextHop
from sim.checks.working_paths import are_connected
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.nat import PortMapping
from sim.world.tcp_connections import Connection

SKEW_MAX_US = 2_000_000
"""The difference between two clocks that the manual allows."""


def wrong_punched_links(simulation: Simulation, members: list[Host]) -> Iterator[str]:
    """Yield the violations of I53."""
    for one, other in combinations(members, 2):
        if not simulation.world.network.are_both_behind_nats(one.index, other.index):
            if punched_connections(simulation, one, other) and not _may_be_excluded(simulation, one, other):
                yield f"I53: {one.name} and {other.name} can dial each other, but still use a punched link"
        elif not (one.config.punches_holes and other.config.punches_holes):
            if are_connected(one, other):
                yield f"I53: {one.name} and {other.name} are connected through their NATs without the consent of both"
        elif can_be_linked(simulation, one, other, members) and not are_linked(one, other):
            yield f"I53: hole punching can link {one.name} and {other.name}, but their traffic is not direct"


def can_be_linked(simulation: Simulation, one: Host, other: Host, members: list[Host]) -> bool:
    """Return whether the manual promises a link to two hosts with the option that are both connected to a server."""
    network = simulation.world.network
    for host in (one, other):
        servers = [it for it in members if are_connected(host, it) and network.nat(it.index) is None]
        if not (servers and _has_predictable_ports(simulation, host, servers)):
            return False
    return can_meet(simulation, one, other)


def can_meet(simulation: Simulation, one: Host, other: Host) -> bool:
    """Return whether two hosts with the option can be linked, provided that each knows where to aim."""
    network, pair = simulation.world.network, (one, other)
    if len(simulation.world.hosts) > one.config.full_mesh_max or _may_be_excluded(simulation, one, other):
        return False
    for host, far in (pair, pair[::-1]):
        knows_own_address = network.lans.underlay(host.index) is not None
        has_path = network.carries(host.index, far.index, SLEEVE)
        if not (knows_own_address and has_path and host.config.discovery and not host.config.trusted):
            return False
    has_one_password = one.keys == other.keys and None not in one.keys
    return has_one_password and abs(one.clock.skew_us - other.clock.skew_us) <= SKEW_MAX_US


def are_linked(one: Host, other: Host) -> bool:
    """Return whether two hosts are connected, and their kernels send frames straight to each other."""
    return are_connected(one, other) and _sends_directly(one, other) and _sends_directly(other, one)


def punched_connections(simulation: Simulation, one: Host, other: Host) -> list[Connection]:
    """Return the punched connections between two hosts that are open at both ends."""
    connections = simulation.world.network.between(one.index, other.index)
    return [it for it in connections if it.punches is not None and all(end.is_open for end in it.ends)]


def _has_predictable_ports(simulation: Simulation, host: Host, servers: list[Host]) -> bool:
    """Return whether a host's NAT keeps ports, or assigns one per inside port and a server sees that of the sleeve."""
    network = simulation.world.network
    nat = network.nat(host.index)
    assert nat is not None, "only hosts behind NATs are checked"
    if nat.mapping is not PortMapping.PER_PORT:
        return nat.mapping is PortMapping.KEPT
    return host.config.datapath and any(
        server.config.datapath
        and network.carries(host.index, server.index, SLEEVE)
        and network.carries(server.index, host.index, SLEEVE)
        for server in servers
    )


def _may_be_excluded(simulation: Simulation, one: Host, other: Host) -> bool:
    is_removed = any(host.config.peer in simulation.called_dead for host in (one, other))
    pairs = ((one.index, other.index), (other.index, one.index))
    is_forgotten = any(pair in simulation.ever_forgotten for pair in pairs)
    return is_removed or is_forgotten or simulation.separations.may_be_apart(one, other)


def _sends_directly(host: Host, other: Host) -> bool:
    if not host.config.datapath:
        return True
    short_ids = [item.short_id for item in other.kernel.observe() if isinstance(item, Identity)]
    hops = (item for item in host.kernel.observe() if isinstance(item, NextHop))
    return any(hop.destination == hop.via and hop.via in short_ids for hop in hops)
