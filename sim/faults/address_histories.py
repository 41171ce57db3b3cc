"""Generates the steps of the profile `addresses`; `sim.generate_addresses` lists its histories.

A history is a function that yields actions, and between them the milliseconds to wait.
"""

import random
from collections.abc import Callable, Iterable, Iterator
from functools import partial

from core.facts.types import PeerRecord
from core.types import Address, Subnet
from sim.action import Action, HostIndex
from sim.faults.addresses import AllocateAddresses
from sim.faults.containers import Attach, new_name
from sim.faults.generator import GeneratorContext, Schedule
from sim.faults.links import Delay, Heal, Split
from sim.faults.machines import CutPower, Kill, Start
from sim.faults.operators import ConnectTo, ResetHost
from sim.faults.reinstalls import Reinstall
from sim.faults.removals import RemovePeers
from sim.faults.subnets import AllocateInSubnet
from sim.generate_addresses import History, history_of
from sim.simulation import Simulation

FIRST = HostIndex(0)
LATENCIES_US = (200, 5_000, 40_000)
LAUNCH_MS = (0, 0, 20, 1_000)
"""The limits of the interval between the launches of two hosts."""
SETTLE_MS = 8_000
"""Time after which hosts count as joined (`sim.checks.first_addresses`), and have each other's facts."""
POLL_MS = 10
OUTAGE_MS = 20_000
"""Longer than a request may wait, and shorter than links are held."""
UNREACHABLE_MS = 65_000
"""Time until `weave rmpeer` accepts that a host is dead."""
RESTARTS_MS = (3_000, 3_000, 12_000, 50_000)
"""The limits of the time for which an agent is stopped."""
SUBNET_PREFIX = 28

Steps = Iterator[Action | int]


def schedule_address_history(simulation: Simulation, schedule: Schedule, seed: str) -> None:
    """Schedule the history of a seed."""
    context = GeneratorContext(simulation, schedule, random.Random(f"{seed}/address-steps"))
    schedule.plan(0, partial(_continue, context, HISTORIES[history_of(seed)](context)))


def _continue(context: GeneratorContext, steps: Steps) -> Iterator[Action]:
    for step in steps:
        if isinstance(step, int):
            context.later((step, step), partial(_continue, context, steps))
            return
        yield step


def _first_outage(context: GeneratorContext) -> Steps:
    """Let the network fail at any time after its hosts have met, also while they are still voting."""
    entropy, hosts = context.entropy, _hosts(context)
    yield from _launch(context, hosts)
    has_one_first_host = sum(not spec.targets for spec in context.simulation.scenario.hosts) == 1
    if has_one_first_host and entropy.random() < 0.5:
        while not _have_met(context.simulation):
            yield POLL_MS
        yield entropy.randint(0, entropy.choice((0, 30, 300)))
    else:
        yield SETTLE_MS
    side = entropy.choice(([FIRST], entropy.sample(hosts, entropy.randint(1, len(hosts) - 1))))
    is_power_failure = entropy.random() < 0.3
    yield from map(CutPower, side) if is_power_failure else (Split(tuple(side)),)
    yield entropy.choice((0, 5_000))
    yield from _allocate(context, hosts)
    yield OUTAGE_MS
    yield from map(Start, side) if is_power_failure else (Heal(),)
    yield from _allocate(context, hosts)


def _merge(context: GeneratorContext) -> Steps:
    """Connect two networks, sometimes while a host is cut off and starts containers."""
    entropy, hosts, specs = context.entropy, _hosts(context), context.simulation.scenario.hosts
    second = next(index for index in hosts[1:] if not specs[index].targets)
    sides = [hosts[:second], hosts[second:]]
    entropy.shuffle(sides)
    yield from _launch(context, hosts)
    yield SETTLE_MS
    yield from _allocate(context, entropy.sample(sides[0], entropy.randint(0, len(sides[0]))))
    yield entropy.randint(0, 3_000)
    absent = [entropy.choice(sides[1])] if len(sides[1]) > 1 and entropy.random() < 0.4 else []
    if absent:
        yield Split(tuple(absent))
    entropy.shuffle(sides)
    one, other = (entropy.choice([index for index in side if index not in absent]) for side in sides)
    yield ConnectTo(one, other)
    yield SETTLE_MS
    yield from _allocate(context, entropy.sample(hosts, entropy.randint(1, len(hosts))))
    yield 2_000
    yield Heal()
    yield OUTAGE_MS
    yield from _allocate(context, hosts)


def _newcomer(context: GeneratorContext) -> Steps:
    entropy = context.entropy
    *members, newcomer = _hosts(context)
    yield from _launch(context, members)
    yield SETTLE_MS
    yield from _allocate(context, entropy.sample(members, entropy.randint(0, len(members))))
    yield 3_000
    yield Split((FIRST, newcomer))
    yield Reinstall(FIRST, entropy.random() < 0.5)
    yield Start(newcomer)
    yield SETTLE_MS
    yield from (Heal(), ConnectTo(FIRST, members[1]))
    yield OUTAGE_MS
    yield from _allocate(context, _hosts(context))


def _removal(context: GeneratorContext) -> Steps:
    entropy, hosts = context.entropy, _hosts(context)
    victim = entropy.choice((FIRST, entropy.choice(hosts)))
    remover = entropy.choice([index for index in hosts if index != victim])
    yield from _launch(context, hosts)
    yield SETTLE_MS
    yield from _allocate(context, (victim, *entropy.sample(hosts, entropy.randint(0, len(hosts)))))
    yield 3_000
    yield Split((victim,))
    yield UNREACHABLE_MS
    yield RemovePeers(remover, (victim,), False)
    yield 3_000
    yield from _allocate(context, hosts)
    yield 3_000
    yield from (Heal(), ConnectTo(victim, remover))


def _reset(context: GeneratorContext) -> Steps:
    entropy, hosts = context.entropy, _hosts(context)
    yield from _launch(context, hosts)
    yield SETTLE_MS
    yield from _allocate(context, (FIRST, *entropy.sample(hosts, entropy.randint(0, len(hosts)))))
    yield 3_000
    yield ResetHost(FIRST)
    yield 5_000
    yield from _allocate(context, hosts[1:])
    yield 3_000
    yield from (Split((FIRST,)), Start(FIRST))
    yield from _allocate(context, (FIRST,))
    yield 3_000
    yield from (Heal(), ConnectTo(FIRST, hosts[1]))


def _relayed_owner(context: GeneratorContext) -> Steps:
    entropy, hosts = context.entropy, _hosts(context)
    universe = context.simulation.world.hosts[FIRST].config.universe
    assert universe is not None, "all hosts of the profile allocate addresses"
    subnet = Subnet(Address(universe.parts[0].lo + (1 << (32 - SUBNET_PREFIX))), SUBNET_PREFIX)
    yield from _launch(context, hosts)
    yield SETTLE_MS
    yield from _allocate(context, (FIRST,))
    yield 3_000
    yield Kill(FIRST)
    yield entropy.randint(0, 1_000)
    yield AllocateInSubnet(hosts[-1], new_name(context), str(subnet))
    yield entropy.randint(0, entropy.choice(RESTARTS_MS))
    yield Start(FIRST)


HISTORIES: dict[History, Callable[[GeneratorContext], Steps]] = {
    History.FIRST_OUTAGE: _first_outage,
    History.MERGE: _merge,
    History.NEWCOMER: _newcomer,
    History.REMOVAL: _removal,
    History.RESET: _reset,
    History.RELAYED_OWNER: _relayed_owner,
}


def _launch(context: GeneratorContext, hosts: list[HostIndex]) -> Steps:
    """Choose the latencies, and start those of some hosts that have peers."""
    entropy, everyone = context.entropy, _hosts(context)
    for source in everyone:
        least_us = entropy.choice(LATENCIES_US)
        yield from (Delay(source, target, least_us, least_us // 2, 0) for target in everyone if target != source)
    limit_ms = entropy.choice(LAUNCH_MS)
    for index in hosts:
        if not context.simulation.scenario.hosts[index].starts:
            yield entropy.randint(0, limit_ms)
            yield Start(index)


def _allocate(context: GeneratorContext, hosts: Iterable[HostIndex]) -> Steps:
    """Request an address on each of some hosts, in any order, and at once or in turn."""
    entropy, chosen = context.entropy, list(hosts)
    limit_ms = entropy.choice((0, 50, 500))
    for index in entropy.sample(chosen, len(chosen)):
        name = new_name(context)
        yield Attach(index, name) if context.simulation.scenario.kernels else AllocateAddresses(index, (name,))
        yield entropy.randint(0, limit_ms)


def _have_met(simulation: Simulation) -> bool:
    """Return whether each host has heard of all others."""
    hosts = simulation.world.hosts
    return all(host.replica and host.replica.facts.writer_count(PeerRecord) == len(hosts) for host in hosts)


def _hosts(context: GeneratorContext) -> list[HostIndex]:
    return [HostIndex(host.index) for host in context.simulation.world.hosts]
