"""Simulates process, machine and clock faults: crashes, power failures, pauses, upgrades, clock steps and drift."""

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
"""Longer than any timeout of the peers."""
DRIFT_MAX_PPM = 50_000
"""Five percent, which is worse than any working clock."""
STEP_MAX_MS = 20 * 365 * 86_400_000
"""Twenty years, as when a machine without an RTC battery first synchronizes its clock."""

CLOCK_STEPS_MS = (3_600_000, 86_400_000, 10 * 365 * 86_400_000)
"""Largest step after a manual correction, a wrong time zone, and a clock that was never set."""
PAUSES_MS = ((200, 5_000), (20_000, 90_000))
"""Short pauses model garbage collection or load, and long ones a migrated or suspended virtual machine."""
SILENCE_MS = (5, 3_000)
"""Downtime of a restarting DNS server."""
GAP_MAX = 12
"""Almost all events have fewer effects than this."""


@dataclass(frozen=True, slots=True)
class Kill(HostAction):
    """The agent is killed. Its kernel objects and containers remain."""

    phrases = ("an agent is killed", "agents are killed {} times")

    def apply(self, simulation: Simulation) -> bool:
        return _crash(simulation, self.host, power=False)

    def caption(self, names: tuple[str, ...]) -> str:
        return "kill"


@dataclass(frozen=True, slots=True)
class CutPower(HostAction):
    """The machine loses power, and with it unsynced writes, memory, kernel objects and containers."""

    phrases = ("a machine loses power", "machines lose power {} times")

    def apply(self, simulation: Simulation) -> bool:
        return _crash(simulation, self.host, power=True)

    def caption(self, names: tuple[str, ...]) -> str:
        return "power failure"


@dataclass(frozen=True, slots=True)
class CrashBetweenEffects(HostAction):
    """The agent crashes between two effects of an event. If it is down, this applies after it has started."""

    gap: int
    """Number of effects that are executed before the crash, or all if the event has fewer."""
    power: bool
    """Whether the machine also loses power."""
    spared: int = 0
    """Number of events with effects that are handled normally first."""
    phrases = ("an agent crashes between two effects", "agents crash between two effects {} times")

    def apply(self, simulation: Simulation) -> bool:
        if self.gap < 0 or self.spared < 0:
            return False
        simulation.world.hosts[self.host].crash_plan = CrashPlan(self.spared, self.gap, self.power)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"{'power failure' if self.power else 'crash'} after {self.gap} effects"


@dataclass(frozen=True, slots=True)
class Start(HostAction):
    """The agent starts from the state on its disk."""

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
    """The agent is stopped, and another software version is installed. `Start` starts it."""

    release: str
    """A version from `releases`; empty for the current one, which may be a downgrade."""
    tone = ActionCategory.USE
    phrases = ("a host changes its software version", "hosts change their software version {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if self.release not in RELEASES or self.release == host.release:
            return False
        simulation.world.crash(host, power=False)
        install(host, self.release)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"install {self.release or 'current version'}"


@dataclass(frozen=True, slots=True)
class Pause(HostAction):
    """The agent is suspended for a while. It then handles all queued events, and its timers fire late."""

    for_ms: int
    with_sleeve: bool = False
    """The sleeve process is stalled as well, so probes are not answered. The kernel keeps forwarding."""
    phrases = ("an agent is paused", "agents are paused {} times")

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
class RestartDnsServer(HostAction):
    """The DNS server exits. After a while, a new one requests all records from the agent."""

    for_ms: int
    """How long DNS is unavailable."""
    phrases = ("a DNS server restarts", "DNS servers restart {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if host.replica is None or self.for_ms < 0:
            return False
        host.served.clear()
        host.is_serving = False
        simulation.world.later(host, min(self.for_ms, PAUSE_MAX_MS) * 1000, DnsServerStarted())
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "DNS server restarts"


@dataclass(frozen=True, slots=True)
class Clone(HostAction):
    """A machine that has never run starts as a clone of another, with the same disk, peer name and settings.

    The original keeps running. This is skipped if the clone is one of the hosts that must converge.
    """

    source: HostIndex
    phrases = ("a host starts as a clone of another", "{} hosts start as clones")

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
        return f"clone of {names[self.source]}"


@dataclass(frozen=True, slots=True)
class StepClock(HostAction):
    """The wall clock is stepped."""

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
    """The rate of the monotonic clock changes."""

    ppm: int
    """The drift in parts per million, which may be negative."""
    phrases = ("a clock drifts", "clock drift changes {} times")

    def apply(self, simulation: Simulation) -> bool:
        ppm = max(-DRIFT_MAX_PPM, min(self.ppm, DRIFT_MAX_PPM))
        simulation.world.hosts[self.host].clock.drift(simulation.world.now_us, ppm)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"clock drifts {self.ppm:+} ppm"


def kills(context: GeneratorContext) -> Iterator[Action]:
    """Kill an agent, and restart it later."""
    yield from _take_down(context, Kill)


def power_cuts(context: GeneratorContext) -> Iterator[Action]:
    """Cut a machine's power, and restart it later."""
    yield from _take_down(context, CutPower)


def _take_down(context: GeneratorContext, kind: Callable[[HostIndex], Action]) -> Iterator[Action]:
    host = context.host()
    if host is not None:
        yield kind(HostIndex(host.index))
        context.later(DOWN_MS, starting(host))


def crashes_between_effects(context: GeneratorContext) -> Iterator[Action]:
    """Crash a host between two effects of its next event."""
    host = context.host()
    if host is not None:
        gap, power = context.entropy.randint(0, GAP_MAX), context.entropy.random() < 0.5
        yield CrashBetweenEffects(HostIndex(host.index), gap, power)
        context.later(DOWN_MS, starting(host))


def upgrades(context: GeneratorContext) -> Iterator[Action]:
    """Restart a host with another software version and the same disk."""
    host = context.host()
    if host is not None:
        yield Upgrade(HostIndex(host.index), NEXT if host.release == TODAY else TODAY)
        context.later(DOWN_MS, starting(host))


def pauses(context: GeneratorContext) -> Iterator[Action]:
    """Pause an agent, as on an overloaded or suspended machine."""
    host = context.host()
    if host is not None:
        for_ms = context.entropy.randint(*context.entropy.choice(PAUSES_MS))
        yield Pause(HostIndex(host.index), for_ms, with_sleeve=for_ms % 2 == 1)


def dns_server_restarts(context: GeneratorContext) -> Iterator[Action]:
    """Restart a DNS server."""
    host = context.host()
    if host is not None:
        yield RestartDnsServer(HostIndex(host.index), context.entropy.randint(*SILENCE_MS))


def clock_steps(context: GeneratorContext) -> Iterator[Action]:
    """Step a wall clock."""
    host = context.host()
    if host is not None:
        largest_ms = context.entropy.choice(CLOCK_STEPS_MS)
        yield StepClock(HostIndex(host.index), context.entropy.randint(-largest_ms, largest_ms))


def initial_drifts(context: GeneratorContext) -> Iterator[Action]:
    """Give each clock its own drift."""
    for host in context.simulation.world.hosts:
        yield DriftClock(HostIndex(host.index), context.entropy.randint(-DRIFT_MAX_PPM, DRIFT_MAX_PPM))


def clock_drifts(context: GeneratorContext) -> Iterator[Action]:
    """Change the drift of one clock."""
    host = context.entropy.choice(context.simulation.world.hosts)
    yield DriftClock(HostIndex(host.index), context.entropy.randint(-DRIFT_MAX_PPM, DRIFT_MAX_PPM))


def starting(host: Host) -> Choice:
    """Return a choice that starts a host."""
    return lambda: iter((Start(HostIndex(host.index)),))


def end_faults(simulation: Simulation) -> None:
    """End the machine and disk faults of the hosts that must converge, and power off all others permanently."""
    members = dict.fromkeys(simulation.scenario.members())
    for host in simulation.world.hosts:
        if host.index not in members:
            simulation.world.crash(host, power=True)
            continue
        host.disk.repair()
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
