"""Simulates the outages of a home: the internet line fails, and then the LAN, or the power of all its machines."""

from collections.abc import Iterator
from functools import partial
from itertools import permutations

from sim.action import Action, HostIndex
from sim.faults.generator import GeneratorContext
from sim.faults.links import Cut, Heal, Split
from sim.faults.machines import CutPower, starting
from sim.generate import HOME

OUTAGES_MS = (30_000, 150_000)
"""Interval between two outages."""
LASTS_MS = (20_000, 150_000)
"""Duration of an outage, which may be shorter or longer than links are held."""
POWER_PROBABILITY = 0.4
"""Probability that an outage is a power failure."""


def outages(context: GeneratorContext) -> Iterator[Action]:
    """Disconnect the hosts at home from all others, and for a while from each other."""
    specs = context.simulation.scenario.hosts
    home = tuple(HostIndex(index) for index, spec in enumerate(specs) if spec.lan == HOME)
    yield Split(home)
    if context.entropy.random() < POWER_PROBABILITY:
        for index in home:
            yield CutPower(index)
            context.later(LASTS_MS, starting(context.simulation.world.hosts[index]))
    else:
        yield from (Cut(one, other) for one, other in permutations(home, 2))
        context.later(LASTS_MS, partial(iter, (Heal(), Split(home))))
