"""Checks the simulator's invariant I43: after faults end, each link uses the best transport that the world allows.

The expectation follows from the hosts' options, their kernels' features, and the NATs and firewalls between them.
"""

from collections.abc import Iterator
from itertools import permutations

from core.facts.keys import link_key
from core.facts.types import LinkRecord
from core.kernel.objects import FASTDP, SLEEVE, STREAM, NextHop
from core.replica import Replica
from sim.scenario import EVERYWHERE
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.tunnels import TRANSPORTS


def unfinished(simulation: Simulation, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
    """Yield a problem for each link that is published or routed with a slower transport than necessary."""
    for (host, replica), (other, _) in permutations(replicas, 2):
        link = replica.facts.get(host.config.peer, link_key(other.config.peer), LinkRecord)
        if link is None or not (host.config.datapath and other.config.datapath):
            continue
        best = _best_transport(simulation, host, other)
        if best is None:
            continue
        if link.transport not in TRANSPORTS[: TRANSPORTS.index(best) + 1]:
            yield f"I43: {host.name} reaches {other.name} by {link.transport or 'no transport'}, although {best} works"
        elif best == FASTDP and _is_routed_in_userspace(simulation, host, other):
            yield f"I43: the kernel of {host.name} does not use {FASTDP} for {other.name}, although that works"


def _best_transport(simulation: Simulation, one: Host, other: Host) -> str | None:
    """Return None if firewalls block every transport, so that the hosts need a relay."""
    network = simulation.world.network
    directions = ((one.index, other.index), (other.index, one.index))
    if _can_use_vxlan(simulation, one, other) and all(network.carries(*ends, FASTDP) for ends in directions):
        return FASTDP
    if all(network.carries(*ends, SLEEVE) for ends in directions):
        return SLEEVE
    if network.are_both_behind_nats(one.index, other.index):
        return None
    return STREAM if all(network.carries(*ends, STREAM) for ends in directions) else None


def _can_use_vxlan(simulation: Simulation, one: Host, other: Host) -> bool:
    """VXLAN passes no NAT, and needs ESP unless the hosts have no password or trust the network."""
    network, configs = simulation.world.network, (one.config, other.config)
    is_translated = network.nat(one.index, other.index) or network.nat(other.index, one.index)
    is_modelled = not any(connection.is_public for connection in network.between(one.index, other.index))
    may_be_plain = all(not config.has_password or config.trusted == EVERYWHERE for config in configs)
    is_secure = may_be_plain or all(config.esp for config in configs)
    return is_modelled and not is_translated and is_secure and all(config.fastdp for config in configs)


def _is_routed_in_userspace(simulation: Simulation, host: Host, neighbour: Host) -> bool:
    address = simulation.world.network.addresses.own(neighbour.index)
    hops = (item for item in host.kernel.observe() if isinstance(item, NextHop))
    return any(hop.address == address and hop.by != FASTDP for hop in hops)
