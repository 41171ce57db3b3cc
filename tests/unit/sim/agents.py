"""Access to the state machines of simulated hosts."""

from core.replica import Replica
from crdt.fact import Change, Delta, Origin
from crdt.stream import Stream
from sim.world.host import Host
from tests.unit.sim.watched import SimulatedNetwork


def replica_of(network: SimulatedNetwork, host: int) -> Replica:
    replica = network.world.hosts[host].replica
    assert isinstance(replica, Replica)
    return replica


def running(network: SimulatedNetwork) -> list[tuple[Host, Replica]]:
    """Return the running hosts with their replicas, as the convergence checks take them."""
    return [(host, replica_of(network, host.index)) for host in network.simulation.up()]


def commit_of(host: Host, *changes: Change) -> tuple[Delta, ...]:
    """Return the deltas of a commit in which a host writes these changes."""
    return (Stream.empty(Origin(host.config.peer, 1)).append(changes).delta(0),)
