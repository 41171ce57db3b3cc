"""Simulated faults for `--ephemeral` hosts: shutdowns, suspends, disappearances and long partitions."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from core.events import HandBack
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.addresses import taken
from sim.faults.generator import GeneratorContext
from sim.faults.links import Heal, Split
from sim.faults.machines import CutPower, Start, starting
from sim.simulation import Simulation
from sim.world.host import Host

DEPARTURES_MS = (20_000, 150_000)
DOWN_MS = ((5_000, 60_000), (300_000, 600_000))
"""Downtime of a reboot, and of an outage that exceeds the timeout."""
PARTITIONS_MS = (60_000, 240_000)
"""Interval from the end of one partition to the start of the next."""
PARTITION_MS = ((5_000, 100_000), (200_000, 500_000))
SUSPENDS_MS = (20_000, 300_000)
ASLEEP_MS = ((2_000, 140_000), (400_000, 700_000))
"""Duration of a suspend that is shorter than the lease, and of one that exceeds the timeout."""
AWAKE_MS = ((0, 1), (0, 45_000))
"""Interval from the end of a suspend to an allocation: none, or about as long as the dead connections look alive."""
GRACEFUL = 0.4
"""Probability that a departing machine shuts down cleanly instead of losing power."""
LIFE_MS = (10_000, 60_000)
"""Lifetime of an instance."""
SURVIVAL_MS = (200_000, 600_000)
"""Lifetime of the few instances that run long enough to be removed while they are partitioned."""
SURVIVORS = 0.05
FIRST_ADDRESS_MS = (100, 2_000)


@dataclass(frozen=True, slots=True)
class ShutDown(HostAction):
    """The agent stops, and the machine powers off. An ephemeral host first hands its free addresses back."""

    tone = ActionCategory.USE
    phrases = ("a machine shuts down", "machines shut down {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if host.replica is None:
            return False
        if host.config.ephemeral_ms:
            simulation.command(host, "", "shut-down", HandBack())
        else:
            simulation.world.shut_down(host)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "shut down"


@dataclass(frozen=True, slots=True)
class Suspend(HostAction):
    """The machine sleeps or hibernates. Unlike in a `Pause`, its monotonic clock stops, and its connections die."""

    for_ms: int
    phrases = ("a machine is suspended", "machines are suspended {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if host.replica is None or host.is_paused or self.for_ms <= 0:
            return False
        simulation.world.suspend(host, self.for_ms * 1000)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"suspend {self.for_ms / 1000:g} s"


def departures(context: GeneratorContext) -> Iterator[Action]:
    """Take one or two machines down together, and restart them before or after the timeout."""
    up = [host for host in context.simulation.up() if not host.clock.is_stopped]
    for host in context.entropy.sample(up, min(len(up), context.entropy.choice((1, 1, 2)))):
        yield from _depart(context, host)
        context.later(context.entropy.choice(DOWN_MS), starting(host))


def suspends(context: GeneratorContext) -> Iterator[Action]:
    """Suspend an ephemeral host, and allocate an address on it soon after it has woken."""
    ephemeral = [host for host in context.simulation.up() if host.config.ephemeral_ms]
    if ephemeral:
        host = context.entropy.choice(ephemeral)
        for_ms = context.entropy.randint(*context.entropy.choice(ASLEEP_MS))
        yield Suspend(HostIndex(host.index), for_ms)
        for lo_ms, hi_ms in AWAKE_MS:
            context.later((for_ms + lo_ms, for_ms + hi_ms), partial(taken, context, host))


def partitions(context: GeneratorContext) -> Iterator[Action]:
    """Partition some of the running hosts, and schedule the heal and the next partition."""
    up, entropy = context.simulation.up(), context.entropy
    if len(up) > 1:
        side = entropy.sample(up, entropy.randint(1, len(up) // 2))
        yield Split(tuple(sorted(HostIndex(host.index) for host in side)))
    context.later(entropy.choice(PARTITION_MS), partial(_heal, context))


def instance(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Start a new machine, allocate an address on it, and later take it down permanently."""
    yield Start(HostIndex(host.index))
    context.later(FIRST_ADDRESS_MS, partial(taken, context, host))
    context.later(SURVIVAL_MS if context.entropy.random() < SURVIVORS else LIFE_MS, partial(_depart, context, host))


def _depart(context: GeneratorContext, host: Host) -> Iterator[Action]:
    yield (ShutDown if context.entropy.random() < GRACEFUL else CutPower)(HostIndex(host.index))


def _heal(context: GeneratorContext) -> Iterator[Action]:
    context.later(PARTITIONS_MS, partial(partitions, context))
    yield Heal()
