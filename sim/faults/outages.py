"""Ends a run of `swarm` with a long partition, in which the hosts on both sides must keep working.

Random faults rarely last long enough for hosts to notice that they are in a minority, or for the invariants I30 and I31
to apply. So all generators stop here, each host gets a container, and one host is cut off. Once the others have given
up on it, containers start on both sides, and a host asks for an address that a reachable peer owns. Some runs add
the situations of `sim.faults.complications`.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from itertools import combinations, permutations

from core.kernel.objects import FASTDP
from sim.action import Action, ActionCategory, HostIndex
from sim.faults import complications, containers, docker_plugin, kernels, links, subnets
from sim.faults.firewalls import Block
from sim.faults.generator import GeneratorContext
from sim.faults.links import Cut, Delay, Heal, Reset, Split
from sim.faults.machines import Start
from sim.simulation import Simulation
from sim.world.host import Host

CUT_MS = (3_000, 5_000)
"""Time for the hosts to reconnect, and for their containers to start."""
NOTICED_MS = (41_000, 42_000)
"""A silent connection is closed after at most 40 s."""
ONE_WAY_PROBABILITY, NO_VXLAN_PROBABILITY, SLOW_PROBABILITY = 0.3, 0.3, 0.3
SLOW_US = (600_000, 1_000_000)
"""The latency of a slow line in each direction, up to the round trip of 2 s that the manual allows."""
REPAIR_PROBABILITY = 0.85
"""Probability that the earlier faults end first. I30 exempts most hosts that still have one."""
RESTARTS_MAX = 3


@dataclass(frozen=True, slots=True)
class Repair(Action):
    """All faults of paths, firewalls, disks and kernels end. Agents that are down or paused stay so."""

    tone = ActionCategory.REPAIR
    phrases = ("everything is repaired", "everything is repaired {} times")

    def apply(self, simulation: Simulation) -> bool:
        links.end_faults(simulation)
        kernels.end_faults(simulation)
        for host in simulation.world.hosts:
            host.disk.repair()
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "repair everything"


def outage(context: GeneratorContext) -> Iterator[Action]:
    """Repair everything or only the paths, start the hosts that must converge, and schedule the partition."""
    simulation = context.simulation
    context.later(CUT_MS, partial(_partition, context))
    complications.schedule(context)
    yield Repair() if context.entropy.random() < REPAIR_PROBABILITY else Heal()
    yield from map(Start, simulation.scenario.members())
    for host in simulation.up():
        if not simulation.idle_users(host, is_attached=True):
            yield from containers.attached(context, host)


def _partition(context: GeneratorContext) -> Iterator[Action]:
    """Cut one host off, if possible without separating the others. At times, their links are impaired too."""
    entropy, up = context.entropy, context.simulation.up()
    if len(up) < 2:
        return
    leaves = [host for host in up if _has_link(context.simulation, [other for other in up if other is not host])]
    victim = entropy.choice(leaves or up)
    others = [HostIndex(host.index) for host in up if host is not victim]
    context.later(NOTICED_MS, partial(_requests, context, victim))
    if entropy.random() < ONE_WAY_PROBABILITY:
        yield from (Cut(HostIndex(victim.index), other) for other in others)
    else:
        yield Split((HostIndex(victim.index),))
    if entropy.random() < NO_VXLAN_PROBABILITY:
        yield from (Block(one, other, FASTDP) for one, other in permutations(others, 2))
    elif entropy.random() < SLOW_PROBABILITY:
        latency_us = entropy.randint(*SLOW_US)
        yield from (Delay(one, other, latency_us, 0, 0) for one, other in permutations(others, 2))
        yield from (Reset(one, other) for one, other in combinations(others, 2))


def _has_link(simulation: Simulation, hosts: list[Host]) -> bool:
    """Return whether two of these hosts are connected, and are neither paused nor guests."""
    working = [host for host in hosts if not host.is_paused and not simulation.may_be_refused(host)]
    return any(simulation.world.network.between(one.index, other.index) for one, other in combinations(working, 2))


def _requests(context: GeneratorContext, victim: Host) -> Iterator[Action]:
    others = [host for host in context.simulation.up() if host is not victim]
    for host in (victim, *others[:1]):
        yield from containers.attached(context, host)
        yield from _restart_in_reverse(context, host)
    if len(others) > 1:
        yield from subnets.allocation_from(context, *context.entropy.sample(others, 2))


def _restart_in_reverse(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Stop some of Docker's containers, and start them in reverse order, so that none keeps its address by chance."""
    index, idents = HostIndex(host.index), list(docker_plugin.running(context.simulation, host))[:RESTARTS_MAX]
    yield from (docker_plugin.StopPluginContainer(index, ident, is_kept=True) for ident in idents)
    yield from (docker_plugin.RestartPluginContainer(index, ident) for ident in reversed(idents))
