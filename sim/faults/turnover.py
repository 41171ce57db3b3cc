"""Simulates hosts that are retired, replaced or renumbered, after which the others must still find each other.

The steps apply to any host, even if that splits the network for good. The generator, which ends a run of `swarm`,
chooses only a host whose change the others can survive, given the addresses that they know.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial

from core.events import Leave
from core.ordered_set import OrderedSet
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.ageing import RemoveDead
from sim.faults.generator import DOWN_MS, GeneratorContext
from sim.faults.links import Heal
from sim.faults.machines import CutPower, Start, starting
from sim.faults.operators import ConnectTo
from sim.simulation import Simulation
from sim.world.disk import Disk
from sim.world.host import Host
from sim.world.names import SECOND_NAMES, peer_name

CHANGE_MS = (20_000, 22_000)
"""Time for the hosts to reconnect after the earlier faults."""
REMOVAL_MS = (65_000, 70_000)
"""A host that was connected a minute ago cannot be removed."""
REBOOT_MS = (90_000, 93_000)
"""Time from the change until the records of the former host have been purged."""

Change = Callable[[GeneratorContext, Host, list[Host]], Iterator[Action]]
"""Yields the steps that change a host, given the other members."""
Dials = Callable[[Host, Host], bool]


@dataclass(frozen=True, slots=True)
class Retire(HostAction):
    """The machine is switched off for good, so it need not converge. Unless it is reset first, use `RemovePeers`."""

    with_reset: bool = True
    """Whether `weave reset` runs first."""
    tone = ActionCategory.USE
    phrases = ("a host is retired", "{} hosts are retired")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        remaining = tuple(index for index in simulation.scenario.members() if index != self.host)
        if not remaining or self.host in simulation.retired or (self.with_reset and not simulation.has_agreed(host)):
            return False
        simulation.retired.add(self.host)
        simulation.scenario = replace(simulation.scenario, core=remaining)
        if self.with_reset:
            simulation.release_users(host)
            simulation.command(host, "", "reset", Leave())
        else:
            simulation.world.crash(host, power=True)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "reset and retire" if self.with_reset else "retire"


@dataclass(frozen=True, slots=True)
class Renumber(HostAction):
    """The machine reboots, and gets a new address. So does its NAT. Nothing responds at the old one."""

    phrases = ("a host gets a new address", "hosts get new addresses {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if simulation.scenario.cluster or not simulation.may_start(host):
            return False
        simulation.world.shut_down(host)
        simulation.world.network.addresses.renumber(self.host)
        simulation.world.start(host)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "reboot with a new address"


@dataclass(frozen=True, slots=True)
class ReplaceHost(HostAction):
    """The machine is destroyed, and a new one with another address and peer name joins in its place.

    `RemoveDead` removes its predecessor. This is skipped for a host that has been replaced, and with host keys.
    """

    targets: tuple[HostIndex, ...] = ()
    """The hosts that the new one dials. Without any, it waits for `ConnectTo` on another host."""
    tone = ActionCategory.USE
    phrases = ("a host is replaced", "{} hosts are replaced")

    def apply(self, simulation: Simulation) -> bool:
        host, scenario = simulation.world.hosts[self.host], simulation.scenario
        is_original = host.config.peer == peer_name(self.host) and self.host not in simulation.retired
        if scenario.cluster or scenario.host_keys or not is_original or not simulation.is_in_agreement():
            return False
        addresses = simulation.world.network.addresses
        simulation.world.crash(host, power=True)
        simulation.release_users(host)
        simulation.former_names.add(host.config.peer)
        simulation.separations.replaced(host)
        addresses.renumber(self.host)
        host.config = replace(
            host.config,
            peer=peer_name(SECOND_NAMES + self.host),
            targets=tuple(map(addresses.own, self.targets)),
            seed=scenario.seed_of("observer", ()),
            may_give_way=False,
        )
        host.disk = Disk(host.config.peer)
        simulation.world.start(host)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "replace the host"


def turnover(context: GeneratorContext) -> Iterator[Action]:
    """Repair the paths and start the hosts that must converge. Then change one host, and later reboot any."""
    context.later(CHANGE_MS, partial(_change, context))
    yield Heal()
    yield from map(Start, context.simulation.scenario.members())


def _change(context: GeneratorContext) -> Iterator[Action]:
    simulation, entropy = context.simulation, context.entropy
    members = [simulation.world.hosts[index] for index in simulation.scenario.members()]
    if any(host.replica is None for host in members):
        return
    possible = list(_survivable(simulation, members, simulation.can_find))
    # These changes test no remembered address, so they are the second choice.
    easy = list(_survivable(simulation, members, simulation.has_target))
    if possible:
        change, index = entropy.choice([item for item in possible if item not in easy] or possible)
        context.later(REBOOT_MS, partial(_reboot, context))
        yield from change(context, simulation.world.hosts[index], [host for host in members if host.index != index])


def _survivable(simulation: Simulation, members: list[Host], dials: Dials) -> Iterator[tuple[Change, int]]:
    """Yield each change, with its host, after which the members still form one network."""
    for host in members:
        others = [other for other in members if other is not host]
        if _are_connected(members, partial(_dials_other_than, dials, host)):
            yield _renumber, host.index
        if len(others) > 1 and _are_connected(others, dials):
            yield _retire, host.index
            if not simulation.scenario.host_keys:
                yield _replace, host.index


def _renumber(_context: GeneratorContext, host: Host, _others: list[Host]) -> Iterator[Action]:
    yield Renumber(HostIndex(host.index))


def _retire(context: GeneratorContext, host: Host, others: list[Host]) -> Iterator[Action]:
    yield Retire(HostIndex(host.index), with_reset=context.entropy.random() < 0.5)
    _remove_dead_later(context, others)


def _replace(context: GeneratorContext, host: Host, others: list[Host]) -> Iterator[Action]:
    """Replace a host, which joins with one member's address. If all members are behind NATs, one of them dials it."""
    simulation, index = context.simulation, HostIndex(host.index)
    dialable = [other for other in others if simulation.can_dial(host, other)]
    diallers = [other for other in others if simulation.can_dial(other, host)]
    if dialable:
        yield ReplaceHost(index, (HostIndex(context.entropy.choice(dialable).index),))
    elif diallers:
        yield ReplaceHost(index)
        yield ConnectTo(HostIndex(context.entropy.choice(diallers).index), index)
    _remove_dead_later(context, others)


def _remove_dead_later(context: GeneratorContext, others: list[Host]) -> None:
    context.later(REMOVAL_MS, partial(iter, (RemoveDead(HostIndex(context.entropy.choice(others).index)),)))


def _reboot(context: GeneratorContext) -> Iterator[Action]:
    simulation = context.simulation
    members = [simulation.world.hosts[index] for index in simulation.scenario.members()]
    if _are_connected(members, simulation.can_find):
        host = context.entropy.choice(members)
        yield CutPower(HostIndex(host.index))
        context.later(DOWN_MS, starting(host))


def _dials_other_than(dials: Dials, renumbered: Host, host: Host, other: Host) -> bool:
    return other is not renumbered and dials(host, other)


def _are_connected(hosts: list[Host], dials: Dials) -> bool:
    """Return whether hosts form one network by dialling each other."""
    reached, todo = OrderedSet[int](), hosts[:1]
    while todo:
        host = todo.pop()
        reached.add(host.index)
        todo += (other for other in hosts if other.index not in reached and (dials(host, other) or dials(other, host)))
    return len(reached) == len(hosts)
