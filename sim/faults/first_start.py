"""Begins a run as users begin a network: the hosts have README's commands, and get their very first containers.

No host is told how many there are, so the first has a quorum of one, and each other a quorum of two. The hosts connect
before anything else happens. `sim.faults.address_histories` has the outages at that moment.
"""

from collections.abc import Iterator
from functools import partial

from sim.action import Action, HostIndex
from sim.faults import containers, links
from sim.faults.generator import GeneratorContext
from sim.faults.machines import CutPower, Start
from sim.generate import FIRST_START_MS
from sim.world.host import Host

SERVER = HostIndex(0)
CONNECTED_MS = 20_000
"""By then, the hosts have also discovered each other."""
FIRST_CONTAINERS_MS = 23_000
SPREAD_MS = 50
"""A deployment tool starts the containers of all hosts within this time."""
RETURN_MS = 26_000
"""The server is back early enough for the others to reconnect before the random faults begin."""
DISTANT_PROBABILITY, SERVER_AWAY_PROBABILITY = 0.7, 0.35


def schedule_first_start(context: GeneratorContext) -> None:
    """Plan the first containers, and postpone everything that is scheduled afterwards until they run."""
    schedule, entropy = context.schedule, context.entropy
    if entropy.random() < DISTANT_PROBABILITY:
        schedule.plan(0, partial(links.initial_latencies, context))
    if entropy.random() < SERVER_AWAY_PROBABILITY:
        schedule.plan(CONNECTED_MS, lambda: iter((CutPower(SERVER),)))
        schedule.plan(RETURN_MS, lambda: iter((Start(SERVER),)))
    for host in context.simulation.world.hosts:
        schedule.plan(FIRST_CONTAINERS_MS + entropy.randrange(SPREAD_MS), partial(_first_container, context, host))
    schedule.earliest_ms = FIRST_START_MS


def _first_container(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Without the server, only the hosts that are connected to the second one get a container."""
    world = context.simulation.world
    server, second = world.hosts[:2]
    is_connected = server.replica is not None or host is second or world.network.between(host.index, second.index)
    if host.replica is not None and is_connected:
        yield from containers.attached(context, host)
