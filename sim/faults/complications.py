"""Adds situations to the long partition of `swarm` (`sim.faults.outages`) that random steps almost never produce."""

import random
from collections.abc import Iterator
from functools import partial
from itertools import permutations
from typing import NamedTuple

from crdt.stream import DELETIONS_KEPT_MAX
from sim.action import Action, HostIndex
from sim.faults import kernels, subnets
from sim.faults.containers import AddName, RemoveName
from sim.faults.disks import FillDisk, StallDisk
from sim.faults.generator import Generator, GeneratorContext
from sim.faults.services import Export

FACTS_PER_NAME = 3
"""A name has an address record, an SRV record and a TXT record."""
SAVED_MS = (500, 1_000)
"""Time for a working disk to save a burst of changes."""


def service_on_all_hosts(context: GeneratorContext) -> Iterator[Action]:
    """Export all containers everywhere, so that each side of the partition keeps some endpoints and loses others."""
    if host := context.host():
        yield Export(HostIndex(host.index), context.next("service"), is_everywhere=True)


def failed_disk(context: GeneratorContext) -> Iterator[Action]:
    """Keep a host from saving the loss of its links."""
    if host := context.host():
        yield context.entropy.choice((FillDisk, StallDisk))(HostIndex(host.index))


def many_deletions(context: GeneratorContext) -> Iterator[Action]:
    """Delete more facts than a stream remembers, so that the other side later needs the whole stream."""
    host = context.host()
    if host is None or not (container := context.user(host, is_attached=True)):
        return
    index = HostIndex(host.index)
    names = [f"N{context.next('name')}" for _ in range(DELETIONS_KEPT_MAX // FACTS_PER_NAME + 1)]
    yield from (AddName(index, container, name, has_port=True, has_text=True) for name in names)
    context.later(SAVED_MS, lambda: (RemoveName(index, name) for name in names))


def relayed_donor(context: GeneratorContext) -> Iterator[Action]:
    """Request an address from a host to which there can never be a direct connection."""
    can_dial = context.simulation.can_dial
    pairs = permutations(context.simulation.up(), 2)
    if distant := [(one, other) for one, other in pairs if not can_dial(one, other) and not can_dial(other, one)]:
        yield from subnets.allocation_from(context, *context.entropy.choice(distant))


class Complication(NamedTuple):
    """A generator that runs at most once per outage."""

    generator: Generator
    probability: float
    after_ms: tuple[int, int]
    """From the start of the outage. Its partition begins after 3 to 5 s."""


COMPLICATIONS = (
    Complication(service_on_all_hosts, 0.3, (0, 500)),
    Complication(failed_disk, 0.1, (2_500, 3_000)),
    Complication(many_deletions, 0.15, (10_000, 30_000)),
    Complication(relayed_donor, 0.7, (40_000, 45_000)),
    # This comes last, because the damaged host's paths must then settle again.
    Complication(kernels.reported_deletions, 0.3, (78_000, 80_000)),
)


def schedule(outage: GeneratorContext) -> None:
    """Draw the complications of an outage that begins now."""
    # A separate random number generator keeps the seed's other choices unchanged.
    entropy = random.Random(f"{outage.simulation.scenario.seed}/complications")
    context = GeneratorContext(outage.simulation, outage.schedule, entropy)
    for generator, probability, after_ms in COMPLICATIONS:
        if entropy.random() < probability:
            context.later(after_ms, partial(generator, context))
