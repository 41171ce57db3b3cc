"""Faults of agents, machines and clocks: crashes, pauses, upgrades, clocks that jump or drift."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace

from core.events import DnsServerStarted
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.generator import DOWN_MS, Choice, GeneratorContext
from sim.simulation import Simulation
from sim.world.host import CrashPlan, Host
from sim.world.names import NEXT, TODAY
from sim.world.releases import RELEASES, install

PAUSE_MAX_MS = 120_000
"""Longer than any time-out of others."""
DRIFT_MAX_PPM = 50_000
"""A clock that gains or loses a twentieth: worse than any that works."""
STEP_MAX_MS = 20 * 365 * 86_400_000
"""Twenty years: from before a machine without a battery knows the time to after."""

CLOCK_STEPS_MS = (3_600_000, 86_400_000, 10 * 365 * 86_400_000)
"""Largest step of an operator, of a wrong time zone, and of a machine that did not know the time at all."""
PAUSES_MS = ((200, 5_000), (20_000, 90_000))
"""A collector or a busy machine; a virtual machine that is moved or frozen."""
SILENCE_MS = (5, 3_000)
"""How long a name server takes to be there again."""
GAP_MAX = 12
"""Effects of one event: nearly all have fewer."""


@dataclass(frozen=True, slots=True)
class Kill(HostAction):
    """The agent ends at once; its kernel and its containers live on."""

    phrases = ("an agent is killed", "agents are killed {} times")

    def apply(self, simulation: Simulation) -> bool:
        return _crash(simulation, self.host, power=False)

    def caption(self, names: tuple[str, ...]) -> str:
        return "kill"


@dataclass(frozen=True, slots=True)
class CutPower(HostAction):
    """The machine loses power: unsynced writes, memory, kernel and containers are gone."""

    phrases = ("a machine loses power", "machines lose power {} times")

    def apply(self, simulation: Simulation) -> bool:
        return _crash(simulation, self.host, power=True)

    def caption(self, names: tuple[str, ...]) -> str:
        return "power cut"


@dataclass(frozen=True, slots=True)
class Doom(HostAction):
    """The agent crashes in the middle of an event that makes it act; one that is down will, once it has started."""

    gap: int
    """Effects carried out before the crash; with fewer in the event, all of them."""
    power: bool
    """Whether the machine goes down with it."""
    spared: int = 0
    """Events that make it act and pass before."""
    phrases = ("an agent crashes in the middle of a decision", "agents crash {} times in the middle of a decision")

    def apply(self, simulation: Simulation) -> bool:
        if self.gap < 0 or self.spared < 0:
            return False
        simulation.world.hosts[self.host].crash_plan = CrashPlan(self.spared, self.gap, self.power)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"{'power cut' if self.power else 'crash'} after {self.gap} effects"


@dataclass(frozen=True, slots=True)
class Start(HostAction):
    """An agent starts on what the disk holds."""

    tone = ActionCategory.REPAIR
    phrases = ("an agent starts", "agents start {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if host.replica is not None or not simulation.may_start(host):
            return False
        simulation.world.start(host)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "start"


@dataclass(frozen=True, slots=True)
class Upgrade(HostAction):
    """The agent is stopped, and another version of the software put in its place; `Start` starts that."""

    release: str
    """Which version, of `releases`; empty for today's, which may be a step back."""
    tone = ActionCategory.USE
    phrases = ("a host gets another version of the software", "hosts get another version of the software {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if self.release not in RELEASES or self.release == host.release:
            return False
        simulation.world.crash(host, power=False)
        install(host, self.release)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"install {self.release or 'today'}"


@dataclass(frozen=True, slots=True)
class Pause(HostAction):
    """The agent does nothing for a while and then learns of everything at once; its timers are late."""

    for_ms: int
    """How long, in milliseconds."""
    with_sleeve: bool = False
    """The sleeve process is stalled as well, so probes are not answered. The kernel keeps forwarding."""
    phrases = ("an agent stands still", "agents stand still {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if host.replica is None or self.for_ms <= 0:
            return False
        simulation.world.pause(host, min(self.for_ms, PAUSE_MAX_MS) * 1000)
        if self.with_sleeve:
            simulation.world.tunnels.stall(host)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"{'stall' if self.with_sleeve else 'pause'} {self.for_ms / 1000:g} s"


@dataclass(frozen=True, slots=True)
class RestartNames(HostAction):
    """The name server ends; a new one asks its agent for all names after a while."""

    for_ms: int
    """How long nobody answers names."""
    phrases = ("a name server restarts", "name servers restart {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if host.replica is None or self.for_ms < 0:
            return False
        host.served.clear()
        host.is_serving = False
        simulation.world.later(host, min(self.for_ms, PAUSE_MAX_MS) * 1000, DnsServerStarted())
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "name server restarts"


@dataclass(frozen=True, slots=True)
class Clone(HostAction):
    """A machine that has never run starts as a copy of another, which goes on: with its disk, name and settings.

    Takes place only if the copy need not come right in the end.
    """

    source: HostIndex
    phrases = ("a host is started as a copy of another", "copies of hosts are started {} times")

    def apply(self, simulation: Simulation) -> bool:
        host, source = simulation.world.hosts[self.host], simulation.world.hosts[self.source]
        if host.life or source.life == 0 or source.is_copy or self.host in simulation.scenario.members():
            return False
        host.config = replace(source.config, nickname=host.name)
        host.disk = source.disk.copied()
        host.is_copy = True
        simulation.world.start(host)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"copy of {names[self.source]}"


@dataclass(frozen=True, slots=True)
class StepClock(HostAction):
    """Somebody sets the wall clock."""

    by_ms: int
    phrases = ("a clock jumps", "clocks jump {} times")

    def apply(self, simulation: Simulation) -> bool:
        if abs(self.by_ms) > STEP_MAX_MS:
            return False
        simulation.world.hosts[self.host].clock.step(self.by_ms * 1000)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"clock {self.by_ms / 1000:+.0f} s"


@dataclass(frozen=True, slots=True)
class DriftClock(HostAction):
    """The monotonic clock runs at another speed from now on."""

    ppm: int
    """Microseconds gained in a second; may be negative."""
    phrases = ("a clock runs at another speed", "clocks change their speed {} times")

    def apply(self, simulation: Simulation) -> bool:
        ppm = max(-DRIFT_MAX_PPM, min(self.ppm, DRIFT_MAX_PPM))
        simulation.world.hosts[self.host].clock.drift(simulation.world.now_us, ppm)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"clock drifts {self.ppm:+} ppm"


def kills(context: GeneratorContext) -> Iterator[Action]:
    """Let an agent be killed, and start again."""
    yield from _take_down(context, Kill)


def power_cuts(context: GeneratorContext) -> Iterator[Action]:
    """Let a machine lose power, and start again."""
    yield from _take_down(context, CutPower)


def _take_down(context: GeneratorContext, kind: Callable[[HostIndex], Action]) -> Iterator[Action]:
    host = context.host()
    if host is not None:
        yield kind(HostIndex(host.index))
        context.later(DOWN_MS, starting(host))


def crashes_between_effects(context: GeneratorContext) -> Iterator[Action]:
    """Let a host crash between two effects of whatever it does next."""
    host = context.host()
    if host is not None:
        gap, power = context.entropy.randint(0, GAP_MAX), context.entropy.random() < 0.5
        yield Doom(HostIndex(host.index), gap, power)
        context.later(DOWN_MS, starting(host))


def upgrades(context: GeneratorContext) -> Iterator[Action]:
    """Let a host go on with another version of the software, on the disk that it has."""
    host = context.host()
    if host is not None:
        yield Upgrade(HostIndex(host.index), NEXT if host.release == TODAY else TODAY)
        context.later(DOWN_MS, starting(host))


def pauses(context: GeneratorContext) -> Iterator[Action]:
    """Let an agent stand still: its machine is busy or frozen."""
    host = context.host()
    if host is not None:
        for_ms = context.entropy.randint(*context.entropy.choice(PAUSES_MS))
        yield Pause(HostIndex(host.index), for_ms, with_sleeve=for_ms % 2 == 1)


def name_server_restarts(context: GeneratorContext) -> Iterator[Action]:
    """Let a name server restart."""
    host = context.host()
    if host is not None:
        yield RestartNames(HostIndex(host.index), context.entropy.randint(*SILENCE_MS))


def clock_steps(context: GeneratorContext) -> Iterator[Action]:
    """Let somebody set a wall clock."""
    host = context.host()
    if host is not None:
        largest_ms = context.entropy.choice(CLOCK_STEPS_MS)
        yield StepClock(HostIndex(host.index), context.entropy.randint(-largest_ms, largest_ms))


def initial_drifts(context: GeneratorContext) -> Iterator[Action]:
    """Let every clock run at a speed of its own."""
    for host in context.simulation.world.hosts:
        yield DriftClock(HostIndex(host.index), context.entropy.randint(-DRIFT_MAX_PPM, DRIFT_MAX_PPM))


def clock_drifts(context: GeneratorContext) -> Iterator[Action]:
    """Let a clock run at another speed."""
    host = context.entropy.choice(context.simulation.world.hosts)
    yield DriftClock(HostIndex(host.index), context.entropy.randint(-DRIFT_MAX_PPM, DRIFT_MAX_PPM))


def starting(host: Host) -> Choice:
    """Return the decision to start a host."""
    return lambda: iter((Start(HostIndex(host.index)),))


def end_faults(simulation: Simulation) -> None:
    """End all faults of machines and disks that must come right; the other machines lose power and stay away."""
    members = dict.fromkeys(simulation.scenario.members())
    for host in simulation.world.hosts:
        if host.index not in members:
            simulation.world.crash(host, power=True)
            continue
        host.disk.is_full = host.disk.is_read_only = False
        host.disk.slow_us = 0
        host.disk.lie(False)
        host.crash_plan = None
        if host.replica is None:
            simulation.world.start(host)
        simulation.world.resume(host, at_once=True)


def _crash(simulation: Simulation, index: int, *, power: bool) -> bool:
    host = simulation.world.hosts[index]
    if host.is_powered_off or (host.replica is None and not power):
        return False
    simulation.world.crash(host, power=power)
    return True
