"""Checks the simulator's invariant I34: after faults end, every host publishes the facts that describe it.

Other hosts draw conclusions from their absence: that the host has left, is permanent, belongs to no cluster, or does
not maintain its facts about containers. What is due follows from the launch options and the API server.
"""

from collections.abc import Iterator

from core.facts import types
from core.replica import Replica
from sim.simulation import Simulation
from sim.world.host import Host


def unfinished(simulation: Simulation, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
    """Describe the facts that hosts do not publish yet."""
    for host, replica in replicas:
        for kind in _due_types(simulation, host, replica):
            if not replica.facts.of(host.config.peer, kind):
                yield f"I34: {host.name} publishes no fact of the type {types.NAMES[kind]}"


def _due_types(simulation: Simulation, host: Host, replica: Replica) -> Iterator[type[types.Body]]:
    config, server = host.config, simulation.api_server
    yield from (types.PeerRecord, types.HomeRecord)
    if config.ephemeral_ms:
        yield types.EphemeralRecord
    if config.credentials.host_key:
        yield types.HostKeyRecord
    if server is not None and server.node(host.index) is not None:
        yield types.NodeRecord
    if any(replica.facts.of(config.peer, kind) for kind in (types.ContainerRecord, types.LocalContainerRecord)):
        yield types.InventoryRecord
