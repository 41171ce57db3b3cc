"""Simulates a reinstall of the network's first host, which loses its disk and its containers.

That host is launched without a list of peers, so it assumes that the network is new. It starts containers before the
other hosts reconnect, and may assign addresses that are already in use.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial

from sim.action import Action, HostAction, HostIndex
from sim.faults.containers import attached
from sim.faults.generator import GeneratorContext
from sim.faults.links import Heal, Split
from sim.simulation import Simulation
from sim.world.disk import Disk
from sim.world.names import SECOND_NAMES, peer_name

REINSTALLS_MS = (20_000, 60_000)
ALONE_MS = (1_000, 20_000)
"""Time until other hosts can connect to it."""
CONTAINER_MS = (100, 1_000)
CONTAINERS_MAX = 6
FIRST = HostIndex(0)


@dataclass(frozen=True, slots=True)
class Reinstall(HostAction):
    """The machine loses its containers and its disk, and is launched again with the same options.

    This is skipped unless the scenario allows `two-rings` and the other hosts hold all facts of this one.
    """

    renamed: bool = False
    """Whether it gets a new peer name, as with a new machine id. A host is renamed at most once."""
    phrases = ("a host is reinstalled", "hosts are reinstalled {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        launched = [other for other in simulation.world.hosts if other.life and other.index not in simulation.retired]
        if "two-rings" not in simulation.scenario.allow or host not in launched or not simulation.agree(launched):
            return False
        simulation.world.crash(host, power=True)
        simulation.expected.names.forget(host.index)
        for name in tuple(simulation.expected.users[host.index]):
            simulation.expected.release_all(host.index, name)
        simulation.reinstalled.add(host.index)
        if self.renamed and host.config.peer == peer_name(host.index):
            simulation.former_names.add(host.config.peer)
            host.config = replace(host.config, peer=peer_name(SECOND_NAMES + host.index))
            host.disk = Disk(host.config.peer)
        else:
            host.disk.wipe()
        simulation.world.start(host)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "reinstall with a new name" if self.renamed else "reinstall"


def reinstalls(context: GeneratorContext) -> Iterator[Action]:
    """Reinstall the first host while no other can connect to it, and start some containers there."""
    simulation, entropy = context.simulation, context.entropy
    if not simulation.is_in_agreement():
        return
    yield Split((FIRST,))
    yield Reinstall(FIRST, entropy.random() < 0.5)
    for _ in range(entropy.randint(1, CONTAINERS_MAX)):
        context.later(CONTAINER_MS, partial(attached, context, simulation.world.hosts[FIRST]))
    context.later(ALONE_MS, lambda: iter((Heal(),)))
