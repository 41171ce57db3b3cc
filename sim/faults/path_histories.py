"""Ends a run with several homes with a history in which one thing at a time happens to the paths between them.

Random faults overlap, and the deadlines of I52 and I53 apply only to a calm network. So all generators stop here, and
an operator follows `docs/how-to/homes.md`. Each episode then waits until the homes are linked again.
"""

from collections.abc import Callable, Iterator
from functools import partial

from core.kernel.objects import SLEEVE
from sim.action import Action, HostIndex
from sim.faults.firewalls import Block, RestartNat, Unblock
from sim.faults.generator import GeneratorContext
from sim.faults.machines import CutPower, Kill, Start, StepClock
from sim.faults.outages import Repair
from sim.faults.paths import JoinLan, SetBackupRelay, SetHolePunching
from sim.faults.turnover import Renumber
from sim.world.nat import PortMapping

REST_MS = (45_000, 55_000)
"""The least time between two episodes, in which paths settle."""
POLL_MS, PATIENCE_MS = 5_000, 300_000
"""How often the operator looks for the link, and for how long."""
BLOCKED_MS, RELAYED_MS = (50_000, 60_000), (60_000, 65_000)
BACKOFF_MS = (250_000, 300_000)
"""Long enough for attempts to be more than a minute apart."""
WITHOUT_SERVERS_MS = (80_000, 90_000)
WRONG_CLOCK_MS, JUMP_MS = 5_000, 1_500
NO_SERVERS_PROBABILITY = 0.5

Stage = tuple[tuple[int, int], tuple[Action, ...]]
"""Some actions, and the time that passes before them."""
NOW = (0, 0)


def history(context: GeneratorContext) -> Iterator[Action]:
    """Repair everything, set the option and the clocks of all homes, and schedule the first episode."""
    simulation = context.simulation
    if len(_homes(context)) < 2:
        # A user's own scenario can be played with this profile too.
        return
    yield Repair()
    yield from map(Start, simulation.scenario.members())
    for home in _homes(context):
        skew_ms = simulation.world.hosts[home].clock.skew_us // 1000
        yield from (StepClock(home, -skew_ms), SetHolePunching(home))
    episodes = [*context.entropy.sample(EPISODES, len(EPISODES)), _joined_sites]
    context.later(REST_MS, partial(_next_episode, context, episodes, PATIENCE_MS))


def _next_episode(context: GeneratorContext, episodes: list[Episode], patience_ms: int) -> Iterator[Action]:
    """Schedule the stages of an episode once the homes are linked, or the operator has given up."""
    one, other = context.entropy.sample(_ends(context), 2)
    if patience_ms > 0 and _is_link_awaited(context, one, other):
        context.later((POLL_MS, POLL_MS), partial(_next_episode, context, episodes, patience_ms - POLL_MS))
    elif episodes:
        delay_ms = 0
        for span_ms, actions in (*episodes[0](context, one, other), (REST_MS, ())):
            delay_ms += context.entropy.randint(*span_ms)
            context.later((delay_ms, delay_ms), partial(iter, actions))
        context.later((delay_ms, delay_ms), partial(_next_episode, context, episodes[1:], PATIENCE_MS))
    yield from ()


def _is_link_awaited(context: GeneratorContext, one: HostIndex, other: HostIndex) -> bool:
    network = context.simulation.world.network
    nats = (network.nat(one, other), network.nat(other, one))
    is_possible = all(nat is not None and nat.mapping is not PortMapping.PER_DESTINATION for nat in nats)
    return is_possible and not any(connection.is_flowing for connection in network.between(one, other))


def _blocked_udp(_context: GeneratorContext, one: HostIndex, other: HostIndex) -> list[Stage]:
    return [(NOW, (Block(one, other, SLEEVE),)), (BLOCKED_MS, (Unblock(one, other, SLEEVE),))]


def _choice_of_relay(context: GeneratorContext, one: HostIndex, _other: HostIndex) -> list[Stage]:
    """Remove the option from one home, and pass over each server in turn while its traffic is relayed."""
    stages: list[Stage] = [(NOW, (SetHolePunching(one, is_on=False),))]
    servers = [context.simulation.world.hosts[index] for index in _servers(context)]
    is_backup = {HostIndex(server.index): server.config.is_backup_relay for server in servers}
    for chosen in is_backup if len(servers) > 1 else ():
        changes = [SetBackupRelay(it, it == chosen) for it in is_backup if is_backup[it] != (it == chosen)]
        is_backup.update((change.host, change.is_on) for change in changes)
        stages.append((RELAYED_MS if len(stages) > 1 else REST_MS, tuple(changes)))
    return [*stages, (RELAYED_MS, (SetHolePunching(one),))]


def _restart(context: GeneratorContext, one: HostIndex, _other: HostIndex) -> list[Stage]:
    return [(NOW, context.entropy.choice(((RestartNat(one),), (Kill(one), Start(one)))))]


def _absence(context: GeneratorContext, one: HostIndex, _other: HostIndex) -> list[Stage]:
    """Switch one home off for some minutes, and at times the servers for longer."""
    stages: list[Stage] = [(NOW, (CutPower(one),)), (BACKOFF_MS, (Start(one),))]
    if context.entropy.random() >= NO_SERVERS_PROBABILITY:
        return stages
    servers = _servers(context)
    return [(NOW, tuple(map(CutPower, servers))), *stages, (WITHOUT_SERVERS_MS, tuple(map(Start, servers)))]


def _new_address(_context: GeneratorContext, one: HostIndex, _other: HostIndex) -> list[Stage]:
    """Let attempts fail for some minutes because of a wrong clock. The host then reboots with a new address."""
    return [
        (NOW, (StepClock(one, WRONG_CLOCK_MS), Kill(one), Start(one))),
        (BACKOFF_MS, (StepClock(one, -WRONG_CLOCK_MS), Renumber(one))),
    ]


def _new_keys(_context: GeneratorContext, one: HostIndex, _other: HostIndex) -> list[Stage]:
    return [(NOW, (StepClock(one, JUMP_MS),)), (RELAYED_MS, (StepClock(one, -JUMP_MS),))]


def _joined_sites(context: GeneratorContext, one: HostIndex, other: HostIndex) -> list[Stage]:
    """This comes last, because the homes need no hole punching afterwards."""
    specs = context.simulation.scenario.hosts
    site = (home for home in _homes(context) if specs[home].lan == specs[one].lan)
    return [(NOW, tuple(JoinLan(home, specs[other].lan) for home in site))]


Episode = Callable[[GeneratorContext, HostIndex, HostIndex], list[Stage]]
"""Returns what happens to the first of two hosts at different sites."""
EPISODES: tuple[Episode, ...] = (_blocked_udp, _choice_of_relay, _restart, _absence, _new_address, _new_keys)


def _ends(context: GeneratorContext) -> list[HostIndex]:
    """Return one host at each site."""
    homes = _homes(context)
    return [homes[0], homes[-1]]


def _homes(context: GeneratorContext) -> list[HostIndex]:
    return [HostIndex(index) for index, spec in enumerate(context.simulation.scenario.hosts) if spec.behind_nat]


def _servers(context: GeneratorContext) -> list[HostIndex]:
    return [HostIndex(index) for index, spec in enumerate(context.simulation.scenario.hosts) if not spec.behind_nat]
