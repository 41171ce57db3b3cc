"""Generates the history of a network whose operators change its targets, and move, reset and restore its hosts.

A history ends with a restart of all agents, which shows whether the hosts still find each other (I36). Hosts may
rightly remain apart, so an operator finally connects them, and the run can converge.
"""

import random
from collections.abc import Callable, Iterator
from functools import partial
from itertools import combinations

from sim.action import Action, HostIndex
from sim.expected.groups import group_of
from sim.faults.disks import BackUp, RollBack
from sim.faults.generator import DOWN_MS, GeneratorContext, Schedule
from sim.faults.machines import CutPower, Kill, Start, starting
from sim.faults.operators import ConnectTo, ForgetAddress, ForgetTarget, ReplaceTargets, ResetHost
from sim.faults.restores import short_restore
from sim.faults.turnover import Renumber, Retire
from sim.simulation import Simulation
from sim.world.host import Host

FIRST_MS, PAUSE_MS = 60_000, (1_000, 70_000)
"""When the network has settled, and the interval between two changes from then on."""
SHORT_RESTORE_PROBABILITY, SHORT_RESTORE_MS = 0.7, (12_000, 15_000)
"""Some histories begin with a short restore of the first host, which is over by `FIRST_MS`."""
ENDING_MS = 140_000
"""The time that is left for the last restart, and for the hosts to reconnect."""
OUTAGE_MS = (20_000, 120_000)
RECIPE_MS = ((0, 0), (0, 3_000), (0, 10_000))
"""The commands that separate two groups run at once, or some seconds apart."""
RESTART_MS = (25_000, 30_000)
"""Time from the first of these commands until one group restarts."""

Change = Callable[[GeneratorContext, Host], Iterator[Action]]
"""Yields what an operator does on a host whose agent is running."""


def schedule_history(simulation: Simulation, schedule: Schedule, seed: str) -> None:
    """Schedule the changes of a run, and its ending."""
    context = GeneratorContext(simulation, schedule, random.Random(f"{seed}/history"))
    changes = [change for change, weight in CHANGES.items() for _ in range(weight * context.entropy.randint(0, 2))]
    server = GeneratorContext(simulation, schedule, random.Random(f"{seed}/short-restore"))
    if server.entropy.random() < SHORT_RESTORE_PROBABILITY:
        server.later(SHORT_RESTORE_MS, partial(short_restore, server))
    schedule.every(FIRST_MS, PAUSE_MS, context.entropy, partial(_change, context, changes or list(CHANGES)))
    schedule.plan(simulation.scenario.until_ms - ENDING_MS, partial(_restart_all, context))


def _change(context: GeneratorContext, changes: list[Change]) -> Iterator[Action]:
    hosts = [host for host in _members(context) if host.replica is not None]
    if hosts:
        yield from context.entropy.choice(changes)(context, context.entropy.choice(hosts))


def _connect(context: GeneratorContext, host: Host) -> Iterator[Action]:
    if dialable := _dialable(context, host):
        yield ConnectTo(HostIndex(host.index), HostIndex(context.entropy.choice(dialable).index))


def _replace(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Replace a host's targets with none, or with one or two of the addresses that it can reach."""
    simulation = context.simulation
    network, dialable = simulation.world.network, _dialable(context, host)
    addresses = [simulation.address_for(host, other) for other in dialable]
    addresses += [network.addresses.public(other.index) for other in dialable if other.index in network.lans.servers]
    chosen = context.entropy.sample(addresses, min(len(addresses), context.entropy.choice((0, 1, 1, 1, 2))))
    yield ReplaceTargets(HostIndex(host.index), tuple(dict.fromkeys(chosen)))


def _forget_target(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Forget one of a host's targets, whether or not anything responds there."""
    if targets := context.simulation.targets.of(host):
        yield ForgetAddress(HostIndex(host.index), context.entropy.choice(targets))


def _forget_member(context: GeneratorContext, host: Host) -> Iterator[Action]:
    other = context.entropy.choice(context.simulation.world.hosts)
    if other is not host:
        yield ForgetTarget(HostIndex(host.index), HostIndex(other.index))


def _separate(context: GeneratorContext, _host: Host) -> Iterator[Action]:
    """Follow the manual's recipe for two groups."""
    simulation, entropy, members = context.simulation, context.entropy, _members(context)
    group = [host.index for host in entropy.sample(members, entropy.randint(1, len(members) - 1))]
    span_ms, host_at = entropy.choice(RECIPE_MS), simulation.world.network.addresses.last_host_at
    for host in members:
        for target in simulation.targets.of(host):
            if (host.index in group) != (host_at(target) in group):
                context.later(span_ms, partial(iter, (ForgetAddress(HostIndex(host.index), target),)))
    restart = [action(HostIndex(index)) for action in (Kill, Start) for index in group]
    context.later(RESTART_MS, partial(iter, restart))
    yield from ()


def _move(_context: GeneratorContext, host: Host) -> Iterator[Action]:
    yield Renumber(HostIndex(host.index))


def _cut_power(context: GeneratorContext, host: Host) -> Iterator[Action]:
    yield CutPower(HostIndex(host.index))
    context.later(OUTAGE_MS, starting(host))


def _reset(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Reset a host that has a peer to take its addresses, and launch it again as at first."""
    if _network_of(context, host) != [host.index]:
        yield ResetHost(HostIndex(host.index))
        context.later(OUTAGE_MS, starting(host))


def _retire(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Reset a host for good, unless it is the last one that accepts connections."""
    others = [other for other in _members(context) if other is not host]
    has_server = any(context.simulation.world.network.nat(other.index) is None for other in others)
    if len(others) > 1 and has_server and _network_of(context, host) != [host.index]:
        yield Retire(HostIndex(host.index))


def _back_up(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Back a host up, and restore it after some further changes."""
    yield BackUp(HostIndex(host.index))
    context.later(OUTAGE_MS, partial(_restore, context, host, host.disk.lifetime))


def _restore(context: GeneratorContext, host: Host, journal: object) -> Iterator[Action]:
    if host.disk.lifetime is journal and context.simulation.is_in_agreement():
        yield from (RollBack(HostIndex(host.index)), Start(HostIndex(host.index)))


CHANGES: dict[Change, int] = {
    _connect: 2,
    _replace: 3,
    _forget_target: 3,
    _forget_member: 1,
    _separate: 2,
    _move: 2,
    _cut_power: 2,
    _reset: 1,
    _retire: 1,
    _back_up: 2,
}
"""With their weights."""


def _restart_all(context: GeneratorContext) -> Iterator[Action]:
    context.schedule.clear()
    context.schedule.plan(context.simulation.scenario.until_ms - 1, partial(_connect_all, context))
    for host in _members(context):
        yield Kill(HostIndex(host.index))
        context.later(DOWN_MS, starting(host))


def _connect_all(context: GeneratorContext) -> Iterator[Action]:
    """Connect the hosts that are in another network than the first one that accepts connections."""
    members = _members(context)
    server = next(host for host in members if context.simulation.world.network.nat(host.index) is None)
    connected = _network_of(context, server)
    for host in members:
        if host.index not in connected:
            yield ConnectTo(HostIndex(host.index), HostIndex(server.index))


def _members(context: GeneratorContext) -> list[Host]:
    return [context.simulation.world.hosts[index] for index in context.simulation.scenario.members()]


def _dialable(context: GeneratorContext, host: Host) -> list[Host]:
    return [other for other in _members(context) if other is not host and context.simulation.can_dial(host, other)]


def _network_of(context: GeneratorContext, host: Host) -> list[int]:
    """Return the hosts that TCP connections join to a host, including that host."""
    world = context.simulation.world
    pairs = combinations(range(len(world.hosts)), 2)
    return group_of(host.index, [pair for pair in pairs if world.network.between(*pair)])
