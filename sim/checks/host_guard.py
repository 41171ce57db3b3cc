"""Checks the part of invariant I26 that says which containers a host admits beyond its services.

After faults end, a host admits the containers of the subnets in which an operator has exposed it, and no others.
"""

from collections.abc import Iterator

from core.kernel.nat_objects import NatRules
from core.kernel.plan import EXPOSED
from core.replica import Replica
from core.types import Address, address_of, address_text, cidr_of
from sim.faults.operators import Expose
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.packet_filter import host_admits


def unfinished(simulation: Simulation, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
    """Yield a problem for each host that admits a container that it must not, or refuses one that it must admit."""
    for host, _ in replicas:
        if host.kernel.exposed():
            senders = (address for other, _ in replicas for address in _container_addresses(simulation, other))
            yield from _problems(simulation, host, senders)


def _problems(simulation: Simulation, host: Host, senders: Iterator[Address]) -> Iterator[str]:
    rules = next((item for item in host.kernel.observe() if isinstance(item, NatRules)), None)
    own = [cidr_of(item.cidr) for item in host.kernel.exposed()]
    user = simulation.expected.users[host.index].get(EXPOSED[0])
    acknowledged = [cidr for cidr in own if user is not None and address_text(cidr.address) in user.addresses]
    # A request that got no response may have taken effect.
    possible = own if (Expose, host.index) in simulation.applied_us else []
    for sender in senders:
        is_admitted = host_admits(rules, sender)
        if is_admitted and not any(sender in cidr.subnet for cidr in possible):
            yield f"I26: {host.name} admits {address_text(sender)}, although it is not exposed in that subnet"
        if not is_admitted and any(sender in cidr.subnet for cidr in acknowledged):
            yield f"I26: {host.name} refuses {address_text(sender)}, although it is exposed in that subnet"


def _container_addresses(simulation: Simulation, host: Host) -> Iterator[Address]:
    """Yield the addresses of the containers that can send on a host's bridge."""
    for plug in host.kernel.tables().plugs.values():
        if plug.is_up and plug.endpoint[0] in simulation.expected.users[host.index]:
            yield from (address_of(cidr.partition("/")[0]) for cidr in host.kernel.addresses_of(plug.endpoint))
