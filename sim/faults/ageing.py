"""Simulates a network that runs for years: hosts come and go, are purged, and some of them return.

A few machines take the place of any number of hosts, because each gets a new peer name when it is replaced.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial

from core.events import RemovePeers
from core.ordered_set import OrderedSet
from core.replica import Replica
from crdt.store import Store
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults import policies, services
from sim.faults.addresses import taken
from sim.faults.containers import attached
from sim.faults.ephemeral import ShutDown
from sim.faults.generator import GeneratorContext
from sim.faults.machines import CutPower, Start, StepClock, starting
from sim.faults.operators import ResetHost
from sim.simulation import Simulation
from sim.world.disk import Disk
from sim.world.host import Host
from sim.world.names import SECOND_NAMES, peer_name

FIRST_MS = (0, 200_000)
WORK_MS = (100, 5_000)
LIFE_MS = ((10_000, 60_000), (10_000, 60_000), (200_000, 700_000))
PAUSE_MS = (5_000, 200_000)
"""Time until a machine is replaced."""
ABSENCE_MS = (450_000, 900_000)
"""Downtime of a host that returns: usually long enough to be removed and purged."""
RETURNS = 0.3
"""Probability that an ephemeral host returns, with or without its journal."""
OUTAGES_MS = (300_000, 900_000)
"""Interval between failures of permanent hosts."""
REMOVAL_MS = (70_000, 150_000)
YEARS_MS = 3 * 365 * 86_400_000


@dataclass(frozen=True, slots=True)
class ReplaceMachine(HostAction):
    """The machine of an ephemeral host is destroyed, and a new one is launched at its address.

    This is skipped while it has the only copy of the last facts of a host that was reset, and that may return.
    """

    number: int
    """Determines the new peer name. With 0, the name stays, provided that all running hosts have purged it."""
    tone = ActionCategory.USE
    phrases = ("a machine is replaced", "{} machines are replaced")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        peer = peer_name(SECOND_NAMES + self.number) if self.number else host.config.peer
        is_new = peer not in simulation.former_names and all(h.config.peer != peer for h in simulation.world.hosts)
        if not host.config.ephemeral_ms or not 0 <= self.number < SECOND_NAMES:
            return False
        if not (is_new if self.number else _is_purged(simulation, host)):
            return False
        if _has_only_copy(simulation, host):
            return False
        simulation.world.crash(host, power=True)
        simulation.release_users(host)
        if is_new:
            simulation.former_names.add(host.config.peer)
            host.config, host.disk = replace(host.config, peer=peer), Disk(peer)
        else:
            host.disk.wipe()
        simulation.world.start(host)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "replace the machine" if self.number else "replace the disk"


@dataclass(frozen=True, slots=True)
class RemoveDead(HostAction):
    """`weave rmpeer` for all members whose machines are off, including those that were replaced."""

    tone = ActionCategory.USE
    phrases = ("an operator removes all dead peers", "operators remove all dead peers {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        alive = {other.config.peer: None for other in simulation.world.hosts if not other.is_powered_off}
        voters = host.replica.voters() if isinstance(host.replica, Replica) else ()
        dead: OrderedSet[str] = OrderedSet(peer for peer in voters if peer not in alive)
        for other in simulation.world.hosts:
            for name in tuple(simulation.expected.users[other.index]) if other.config.peer in dead else ():
                simulation.expected.release_all(other.index, name)
        simulation.called_dead.update(dead)
        if dead:
            simulation.command(host, "", "remove", RemovePeers(tuple(dead), False))
        return bool(dead)

    def caption(self, names: tuple[str, ...]) -> str:
        return "rmpeer of all dead hosts"


def turnover(context: GeneratorContext) -> None:
    """Schedule the hosts that come and go, and the failures of permanent ones."""
    for host in context.simulation.world.hosts:
        if host.config.ephemeral_ms:
            context.later(FIRST_MS, partial(_live, context, host, Start(HostIndex(host.index))))
    context.schedule.every(0, OUTAGES_MS, context.entropy, partial(_outage, context))


def _live(context: GeneratorContext, host: Host, launch: Action) -> Iterator[Action]:
    yield launch
    yield Start(HostIndex(host.index))
    context.later(WORK_MS, partial(_work, context, host))
    context.later(context.entropy.choice(LIFE_MS), partial(_depart, context, host))


def _work(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Use addresses, and sometimes write facts that must outlive the host."""
    has_kernels = context.simulation.scenario.kernels
    yield from (attached if has_kernels else taken)(context, host)
    lasting = (policies.applied, policies.removed, *((services.exported,) if has_kernels else ()))
    yield from context.entropy.choice(lasting)(context, host)


def _depart(context: GeneratorContext, host: Host) -> Iterator[Action]:
    entropy, index = context.entropy, HostIndex(host.index)
    yield entropy.choice((ShutDown, CutPower, CutPower, ResetHost))(index)
    if entropy.random() < RETURNS:
        launch = entropy.choice((Start(index), ReplaceMachine(index, 0)))
        context.later(ABSENCE_MS, partial(_live, context, host, launch))
    else:
        context.later(PAUSE_MS, partial(_live, context, host, ReplaceMachine(index, context.next("machine"))))


def _outage(context: GeneratorContext) -> Iterator[Action]:
    """Remove a permanent host, which returns much later, or set its clock wrong by years."""
    entropy = context.entropy
    permanent = [host for host in context.simulation.up() if not host.config.ephemeral_ms]
    if len(permanent) < 2:
        return
    host, remover = entropy.sample(permanent, 2)
    if entropy.random() < RETURNS:
        yield StepClock(HostIndex(host.index), entropy.choice((-YEARS_MS, YEARS_MS)))
        return
    yield CutPower(HostIndex(host.index))
    for _ in range(2):
        context.later(REMOVAL_MS, lambda: iter((RemoveDead(HostIndex(remover.index)),)))
    context.later(ABSENCE_MS, starting(host))


def _has_only_copy(simulation: Simulation, host: Host) -> bool:
    """Return whether a machine has facts that no other has, of a host that has lost its journal."""
    others = [other for other in simulation.world.hosts if other is not host]
    store = _store_of(host)
    origins = (origin for it in others if it.disk.has_forgotten for origin in store.incarnations(it.config.peer))
    return any(all(_store_of(it).seq(origin) < store.seq(origin) for it in others) for origin in origins)


def _store_of(host: Host) -> Store:
    return host.disk.synced if host.replica is None else host.replica.store


def _is_purged(simulation: Simulation, host: Host) -> bool:
    replicas = [other.replica for other in simulation.up()]
    return bool(replicas) and all(
        isinstance(replica, Replica)
        and replica.purged.get(host.config.peer) is not None
        and not replica.store.incarnations(host.config.peer)
        for replica in replicas
    )
