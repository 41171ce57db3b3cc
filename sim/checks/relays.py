"""Checks the simulator's invariant I52: no kernel relays through a backup relay if an equally short route avoids it.

The links are the open connections that firewalls let frames through. The routes are read from the kernels.
`final_state` calls this module after convergence. Before that, `RULES` apply while the network is calm.
"""

from collections.abc import Iterator
from itertools import permutations

from core.kernel.objects import SLEEVE, Identity, NextHop
from sim.checks.deadlines import Conditions, Rule
from sim.checks.working_paths import SETTLED_US, are_connected
from sim.simulation import Simulation
from sim.world.host import Host


def needless_backup_relays(simulation: Simulation, members: list[Host]) -> Iterator[str]:
    """Describe the violations of I52. In a large network, not every connection is a link, so nothing is expected."""
    if not any(host.config.is_backup_relay for host in members) or simulation.scenario.sparse:
        return
    by_short_id = {
        item.short_id: host for host in members for item in host.kernel.observe() if isinstance(item, Identity)
    }
    for host, target in permutations(members, 2):
        hops = (item for item in host.kernel.observe() if isinstance(item, NextHop))
        relay = next((by_short_id.get(hop.via) for hop in hops if by_short_id.get(hop.destination) is target), None)
        if relay is None or relay is target or not relay.config.is_backup_relay:
            continue
        for other in members:
            is_between = _has_link(simulation, host, other) and _has_link(simulation, other, target)
            if is_between and not other.config.is_backup_relay:
                yield f"{host.name} reaches {target.name} through the backup relay {relay.name}, not {other.name}"


def routes_follow_the_option(conditions: Conditions) -> Iterator[str]:
    """A change of `--backup-relay` takes effect although it changes no link."""
    simulation = conditions.simulation
    if simulation.world.now_us - conditions.paths.changed_us >= SETTLED_US and conditions.is_calm():
        yield from needless_backup_relays(simulation, simulation.up())


RULES = (Rule("I52", routes_follow_the_option, deadline_s=15),)


def _has_link(simulation: Simulation, one: Host, other: Host) -> bool:
    network, directions = simulation.world.network, ((one.index, other.index), (other.index, one.index))
    return one is not other and are_connected(one, other) and all(network.carries(*ends, SLEEVE) for ends in directions)
