"""Faults of disks: full, slow, read-only, lying about fsync; and disks that are wiped or set back to a copy."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.addresses import Take
from sim.faults.generator import DOWN_MS, PAUSE_MS, REPAIR_MS, Choice, GeneratorContext
from sim.faults.machines import CutPower, Start, starting
from sim.simulation import Simulation
from sim.world.host import Host

SLOW_MAX_MS = 10_000

SLOW_MS = (50, 4_000)
SLUGGISH_MS = (0, 0, 100, 300, 1_000)
WANTED = 0.7
"""Chance that a host without memory is asked for an address as soon as it starts."""


@dataclass(frozen=True, slots=True)
class FillDisk(HostAction):
    """The disk takes nothing more."""

    phrases = ("a disk is full", "disks are full {} times")

    def apply(self, simulation: Simulation) -> bool:
        simulation.world.hosts[self.host].disk.is_full = True
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "disk full"


@dataclass(frozen=True, slots=True)
class EmptyDisk(HostAction):
    """The disk has space again."""

    tone = ActionCategory.REPAIR
    phrases = ("a disk has space again", "disks have space again {} times")

    def apply(self, simulation: Simulation) -> bool:
        simulation.world.hosts[self.host].disk.is_full = False
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "disk has space"


@dataclass(frozen=True, slots=True)
class SlowDisk(HostAction):
    """Every transaction takes longer from now on."""

    by_ms: int
    """Up to how much, evenly drawn, in milliseconds; 0 ends it."""
    phrases = ("a disk gets slow", "disks get slow {} times")

    def apply(self, simulation: Simulation) -> bool:
        if self.by_ms < 0:
            return False
        simulation.world.hosts[self.host].disk.slow_us = min(self.by_ms, SLOW_MAX_MS) * 1000
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"disk {self.by_ms / 1000:g} s slower"


@dataclass(frozen=True, slots=True)
class MountReadOnly(HostAction):
    """The disk takes nothing more, and no agent starts on it."""

    phrases = ("a disk becomes read-only", "disks become read-only {} times")

    def apply(self, simulation: Simulation) -> bool:
        simulation.world.hosts[self.host].disk.is_read_only = True
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "disk read-only"


@dataclass(frozen=True, slots=True)
class MountWritable(HostAction):
    """The disk can be written again."""

    tone = ActionCategory.REPAIR
    phrases = ("a disk is writable again", "disks are writable again {} times")

    def apply(self, simulation: Simulation) -> bool:
        simulation.world.hosts[self.host].disk.is_read_only = False
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "disk writable"


@dataclass(frozen=True, slots=True)
class LieAboutSync(HostAction):
    """The disk says from now on that what is only in its cache is safe; a power cut shows the truth.

    Goes beyond the promises: takes place only if the scenario allows `lying-fsync`.
    """

    is_lying: bool
    """Whether it begins to lie; else it writes all it has, and is honest again."""
    phrases = ("a disk changes whether it honours fsync", "disks change whether they honour fsync {} times")

    def apply(self, simulation: Simulation) -> bool:
        if self.is_lying and "lying-fsync" not in simulation.scenario.allow:
            return False
        simulation.world.hosts[self.host].disk.lie(self.is_lying)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "disk ignores fsync" if self.is_lying else "disk honours fsync"


@dataclass(frozen=True, slots=True)
class BackUp(HostAction):
    """Somebody copies a disk."""

    tone = ActionCategory.USE
    phrases = ("a disk is backed up", "disks are backed up {} times")

    def apply(self, simulation: Simulation) -> bool:
        simulation.world.hosts[self.host].disk.back_up()
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "back up disk"


@dataclass(frozen=True, slots=True)
class RollBack(HostAction):
    """The agent is stopped and its disk replaced by the last copy."""

    phrases = ("a disk is rolled back", "disks are rolled back {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if not _may_forget(simulation, host):
            return False
        simulation.world.crash(host, power=False)
        host.disk.roll_back()
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "roll back disk"


@dataclass(frozen=True, slots=True)
class Wipe(HostAction):
    """The agent is stopped and its disk replaced by an empty one."""

    phrases = ("a disk is wiped", "disks are wiped {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if not _may_forget(simulation, host):
            return False
        simulation.world.crash(host, power=False)
        host.disk.wipe()
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "wipe disk"


def full_disks(context: GeneratorContext) -> Iterator[Action]:
    """Let a disk be full for a while."""
    host = context.host()
    if host is not None:
        index = HostIndex(host.index)
        yield FillDisk(index)
        context.later(REPAIR_MS[0], lambda: iter((EmptyDisk(index),)))


def slow_disks(context: GeneratorContext) -> Iterator[Action]:
    """Let a disk be slow for a while."""
    host = context.host()
    if host is not None:
        index = HostIndex(host.index)
        yield SlowDisk(index, context.entropy.randint(*SLOW_MS))
        context.later(context.entropy.choice(REPAIR_MS), lambda: iter((SlowDisk(index, 0),)))


def initially_slow_disks(context: GeneratorContext) -> Iterator[Action]:
    """Let some disks be so slow that whatever takes several commits can be interrupted anywhere."""
    for host in context.simulation.world.hosts:
        yield SlowDisk(HostIndex(host.index), context.entropy.choice(SLUGGISH_MS))


def read_only_disks(context: GeneratorContext) -> Iterator[Action]:
    """Let a disk be remounted read-only, as Linux does after an error; whoever repairs it starts the agent, too."""
    host = context.host()
    if host is not None:
        index = HostIndex(host.index)
        yield MountReadOnly(index)
        context.later(REPAIR_MS[0], lambda: iter((MountWritable(index), Start(index))))


def lying_disks(context: GeneratorContext) -> Iterator[Action]:
    """Let a disk say that it has written what it has not, until the power goes."""
    host = context.host()
    if host is not None:
        index = HostIndex(host.index)
        yield LieAboutSync(index, True)
        context.later(REPAIR_MS[0], lambda: iter((CutPower(index), LieAboutSync(index, False))))
        context.later(REPAIR_MS[1], starting(host))


def wipes(context: GeneratorContext) -> Iterator[Action]:
    """Let a host lose its disk."""
    yield from _forget(context, Wipe)


def rollbacks(context: GeneratorContext) -> Iterator[Action]:
    """Let a host's disk be set back to its last copy."""
    yield from _forget(context, RollBack)


def _forget(context: GeneratorContext, kind: Callable[[HostIndex], Action]) -> Iterator[Action]:
    """Take what is on a disk, if others remember it or nobody needs it."""
    host = context.entropy.choice(context.simulation.world.hosts)
    if context.simulation.may_lose_state(host):
        yield kind(HostIndex(host.index))
        context.later(DOWN_MS, _start_and_take(context, host))


def _start_and_take(context: GeneratorContext, host: Host) -> Choice:
    """Return the decision to start a host and, mostly, to want an address of it before it can know anything."""

    def start() -> Iterator[Action]:
        index = HostIndex(host.index)
        yield Start(index)
        if context.entropy.random() < WANTED:
            yield Take(index, (f"early{host.index}-{host.life}",))

    return start


def _back_up(context: GeneratorContext) -> Iterator[Action]:
    host = context.host()
    if host is not None:
        yield BackUp(HostIndex(host.index))


def regular_backups(context: GeneratorContext) -> Iterator[Action]:
    """Let disks be copied now and then, so that there is something to return to."""
    context.schedule.every(0, PAUSE_MS, context.entropy, lambda: _back_up(context))
    yield from ()


def _may_forget(simulation: Simulation, host: Host) -> bool:
    return "amnesia" in simulation.scenario.allow or simulation.may_lose_state(host)
