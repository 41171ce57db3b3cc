"""Simulates network faults: partitions, latency, packet loss, throttling, corruption, and broken connections."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from sim.action import NAMES_SHOWN, Action, ActionCategory, HostAction, HostIndex
from sim.faults.generator import REPAIR_MS, GeneratorContext
from sim.simulation import Simulation
from sim.world.latency_and_loss import TAIL_MAX_US, TOTAL_LOSS

PERCENT_MAX = 95
CLOG_MAX_MS = 25_000
"""TCP times out after 30 seconds, so a longer stall would be a partition."""

LOSS_MAX_PERCENT = 20
SHUFFLE_MAX_PERCENT = 50
CORRUPT_MAX_PERCENT = 20
LAN_US, WAN_US, FAR_US = (50, 1_000), (5_000, 150_000), (1_000, 50_000)
"""Base latency within a rack, between continents, and on a path with a heavy tail."""
TAIL_PERCENT = (30, 60)
LINE_BYTES_PER_S = (4_000, 64_000)
"""The lower bound is that of a poor mobile connection."""
QUEUE_SIZE = (4_096, 65_536)
CLOG_MS = (500, 24_000)
SWIZZLE_MS = (0, 3_000)
"""Offset between the times at which two hosts are clogged."""
HOLE_SIZE = (600, 3_000)


@dataclass(frozen=True, slots=True)
class LinkAction(Action):
    """An action on one direction of the path between two hosts."""

    source: HostIndex
    target: HostIndex

    def has_path(self, simulation: Simulation) -> bool:
        """Return whether the topology has a path in this direction."""
        return self.source != self.target and not simulation.world.network.is_permanently_blocked(
            self.source, self.target
        )

    def direction(self, names: tuple[str, ...]) -> str:
        """Format the direction, such as `h1 → h2`."""
        return f"{names[self.source]} → {names[self.target]}"


@dataclass(frozen=True, slots=True)
class Cut(LinkAction):
    """A one-way partition: nothing passes from one host to another, and sent data is queued."""

    phrases = ("a path fails in one direction", "paths fail in one direction {} times")

    def apply(self, simulation: Simulation) -> bool:
        if self.source == self.target:
            return False
        simulation.world.network.cut(self.source, self.target)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"cut {self.direction(names)}"


@dataclass(frozen=True, slots=True)
class Split(Action):
    """A two-way partition between some hosts and all others."""

    side: tuple[HostIndex, ...]
    phrases = ("the network is partitioned", "the network is partitioned {} times")

    def apply(self, simulation: Simulation) -> bool:
        side = dict.fromkeys(self.side)
        others = [index for index in range(len(simulation.world.hosts)) if index not in side]
        for one in side:
            for other in others:
                simulation.world.network.cut(one, other)
                simulation.world.network.cut(other, one)
        return bool(side) and bool(others)

    def caption(self, names: tuple[str, ...]) -> str:
        one = [names[index] for index in dict.fromkeys(self.side)]
        other = [name for index, name in enumerate(names) if HostIndex(index) not in self.side]
        fewer, more = sorted((one, other), key=len)
        return f"split {' '.join(fewer)} | {' '.join(more) if len(more) <= NAMES_SHOWN else 'the others'}"


@dataclass(frozen=True, slots=True)
class Heal(Action):
    """All partitions heal."""

    tone = ActionCategory.REPAIR
    phrases = ("the network heals", "the network heals {} times")

    def apply(self, simulation: Simulation) -> bool:
        simulation.world.network.heal()
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "heal"


@dataclass(frozen=True, slots=True)
class Reset(Action):
    """All connections between two hosts are reset, and data in flight is lost."""

    one: HostIndex
    other: HostIndex
    phrases = ("connections are reset", "connections are reset {} times")

    def apply(self, simulation: Simulation) -> bool:
        network = simulation.world.network
        connections = network.between(self.one, self.other)
        for connection in connections:
            network.reset(connection)
        return bool(connections)

    def caption(self, names: tuple[str, ...]) -> str:
        return f"reset {names[self.one]} – {names[self.other]}"


@dataclass(frozen=True, slots=True)
class MakeHalfOpen(HostAction):
    """A host's connections to a peer become half-open: the peer notices only when it next sends."""

    other: HostIndex
    """The host whose ends stay open."""
    phrases = ("connections are left half-open", "connections are left half-open {} times")

    def apply(self, simulation: Simulation) -> bool:
        network = simulation.world.network
        connections = [
            (connection, end)
            for connection in network.between(self.host, self.other)
            for end in connection.ends
            if end.host == self.host and end.is_open
        ]
        for connection, end in connections:
            network.sever(connection, end)
        return bool(connections) and self.host != self.other

    def caption(self, names: tuple[str, ...]) -> str:
        return f"half-open to {names[self.other]}"


@dataclass(frozen=True, slots=True)
class LosePackets(Action):
    """All paths lose packets from now on. Containers lose frames, TCP retransmits, and 100% closes the paths."""

    percent: int
    """Probability of a loss; 0 ends the fault."""
    phrases = ("packets are lost", "packet loss changes {} times")

    def apply(self, simulation: Simulation) -> bool:
        simulation.world.network.lose(_loss_percent(self.percent))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"packet loss {self.percent} %" if self.percent else "no packet loss"


@dataclass(frozen=True, slots=True)
class Delay(LinkAction):
    """The latency from one host to another changes."""

    least_us: int
    """The base latency."""
    jitter_us: int
    """Upper bound of the uniformly distributed jitter."""
    tail_percent: int
    """Probability that the latency doubles, applied repeatedly. Values from 50 produce a heavy tail."""
    phrases = ("a path's latency changes", "path latencies change {} times")

    def apply(self, simulation: Simulation) -> bool:
        if not self.has_path(simulation) or self.least_us < 0 or self.jitter_us < 0:
            return False
        simulation.world.network.change(
            self.source,
            self.target,
            latency_us=min(self.least_us, TAIL_MAX_US),
            jitter_us=min(self.jitter_us, TAIL_MAX_US),
            tail_percent=_percent(self.tail_percent),
        )
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"{self.direction(names)} takes {self.least_us / 1000:.3g} ms"


@dataclass(frozen=True, slots=True)
class ImpairLink(LinkAction):
    """One direction of a path loses, duplicates and reorders packets. Three zeros end the fault.

    Within a TCP connection, a duplicate has no effect, and a late packet only causes head-of-line blocking.
    """

    loss_percent: int
    repeat_percent: int
    """Probability that a packet is duplicated."""
    shuffle_percent: int
    """Probability that a packet is reordered."""
    phrases = ("a path becomes unreliable", "paths become unreliable {} times")

    def apply(self, simulation: Simulation) -> bool:
        if not self.has_path(simulation):
            return False
        simulation.world.network.change(
            self.source,
            self.target,
            loss_percent=_loss_percent(self.loss_percent),
            repeat_percent=_percent(self.repeat_percent),
            shuffle_percent=_percent(self.shuffle_percent),
        )
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"noise {self.direction(names)}"


@dataclass(frozen=True, slots=True)
class Throttle(LinkAction):
    """The bandwidth from one host to another is limited, so packets queue."""

    bytes_per_s: int
    """The bandwidth; 0 ends the fault."""
    queue_size: int
    """Capacity of the queue in bytes. Overflow is dropped, and costs a retransmission."""
    phrases = ("a link is throttled", "links are throttled {} times")

    def apply(self, simulation: Simulation) -> bool:
        if not self.has_path(simulation) or self.bytes_per_s < 0 or self.queue_size < 0:
            return False
        fields = {"bytes_per_s": self.bytes_per_s, "queue_size": self.queue_size}
        simulation.world.network.change(self.source, self.target, **fields)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"{self.direction(names)}: {f'{self.bytes_per_s / 1000:g} kB/s' if self.bytes_per_s else 'full speed'}"


@dataclass(frozen=True, slots=True)
class StallLink(LinkAction):
    """All traffic from one host to another is held for a while, and then delivered at once."""

    for_ms: int
    """The duration, which is shorter than TCP's timeout."""
    phrases = ("a path is clogged", "paths are clogged {} times")

    def apply(self, simulation: Simulation) -> bool:
        if not self.has_path(simulation) or self.for_ms <= 0:
            return False
        until_us = simulation.world.now_us + min(self.for_ms, CLOG_MAX_MS) * 1000
        simulation.world.network.clog(self.source, self.target, until_us)
        simulation.world.tunnels.recheck_after(until_us - simulation.world.now_us)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"clog {self.direction(names)} {self.for_ms / 1000:g} s"


@dataclass(frozen=True, slots=True)
class Corrupt(LinkAction):
    """Some messages from one host to another are corrupted from now on."""

    percent: int
    """Probability of corruption; 0 ends the fault."""
    phrases = ("a path corrupts messages", "paths corrupt messages {} times")

    def apply(self, simulation: Simulation) -> bool:
        if not self.has_path(simulation):
            return False
        simulation.world.network.change(self.source, self.target, corrupt_percent=_percent(self.percent))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"corrupt {self.direction(names)} {self.percent} %"


@dataclass(frozen=True, slots=True)
class BlackHole(LinkAction):
    """An MTU black hole: large messages from one host to another are dropped, while small ones pass."""

    size_max: int
    """Size in bytes of the largest message that passes; 0 ends the fault."""
    phrases = ("a path drops large messages", "paths drop large messages {} times")

    def apply(self, simulation: Simulation) -> bool:
        if not self.has_path(simulation) or self.size_max < 0:
            return False
        simulation.world.network.change(self.source, self.target, size_max=self.size_max)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"{self.direction(names)}: {f'at most {self.size_max} B' if self.size_max else 'any size'}"


def cuts(context: GeneratorContext) -> Iterator[Action]:
    """Create a two-way or one-way partition, and heal all partitions later."""
    count = len(context.simulation.world.hosts)
    if count < 2:
        return
    if context.entropy.random() < 0.3:
        source, target = context.entropy.sample(range(count), 2)
        yield Cut(HostIndex(source), HostIndex(target))
    else:
        side = sorted(context.entropy.sample(range(count), context.entropy.randint(1, count - 1)))
        yield Split(tuple(HostIndex(index) for index in side))
    context.later(context.entropy.choice(REPAIR_MS), lambda: iter((Heal(),)))


def resets(context: GeneratorContext) -> Iterator[Action]:
    """Reset all connections between two hosts."""
    count = len(context.simulation.world.hosts)
    if count > 1:
        one, other = context.entropy.sample(range(count), 2)
        yield Reset(HostIndex(one), HostIndex(other))


def packet_loss(context: GeneratorContext) -> Iterator[Action]:
    """Add packet loss to all paths."""
    yield LosePackets(context.entropy.randint(1, LOSS_MAX_PERCENT))


def initial_latencies(context: GeneratorContext) -> Iterator[Action]:
    """Give each direction of each path its own latency."""
    count = len(context.simulation.world.hosts)
    for source in range(count):
        for target in range(count):
            if source != target:
                yield _latency(context, HostIndex(source), HostIndex(target))


def latencies(context: GeneratorContext) -> Iterator[Action]:
    """Change the latency of one direction, as a route change would."""
    for source, target in context.pair():
        yield _latency(context, source, target)


def _latency(context: GeneratorContext, source: HostIndex, target: HostIndex) -> Action:
    draw = context.entropy.randint
    match context.entropy.choice(("lan", "wan", "far")):
        case "lan":
            return Delay(source, target, draw(*LAN_US), draw(0, 500), 0)
        case "wan":
            return Delay(source, target, draw(*WAN_US), draw(1_000, 30_000), 0)
        case _:
            return Delay(source, target, draw(*FAR_US), draw(0, 10_000), draw(*TAIL_PERCENT))


def noise(context: GeneratorContext) -> Iterator[Action]:
    """Make one direction lose, duplicate and reorder packets for a while."""
    draw = context.entropy.randint
    for source, target in context.pair():
        yield ImpairLink(
            source, target, draw(0, LOSS_MAX_PERCENT), draw(0, SHUFFLE_MAX_PERCENT), draw(0, SHUFFLE_MAX_PERCENT)
        )
        context.end_later(ImpairLink(source, target, 0, 0, 0))


def slow_links(context: GeneratorContext) -> Iterator[Action]:
    """Throttle one direction for a while."""
    draw = context.entropy.randint
    for source, target in context.pair():
        yield Throttle(source, target, draw(*LINE_BYTES_PER_S), draw(*QUEUE_SIZE))
        context.end_later(Throttle(source, target, 0, 0))


def clogs(context: GeneratorContext) -> Iterator[Action]:
    """Clog some hosts one after another, and unclog them in random order.

    Source: FoundationDB's swizzle-clogging.
    """
    count = len(context.simulation.world.hosts)
    if count > 1:
        for host in context.entropy.sample(range(count), context.entropy.randint(1, count - 1)):
            context.later(SWIZZLE_MS, _clogging(context, HostIndex(host), context.entropy.randint(*CLOG_MS)))
    yield from ()


def _clogging(context: GeneratorContext, host: HostIndex, for_ms: int) -> Callable[[], Iterator[Action]]:
    def clog() -> Iterator[Action]:
        for other in range(len(context.simulation.world.hosts)):
            if other != host:
                yield StallLink(host, HostIndex(other), for_ms)
                yield StallLink(HostIndex(other), host, for_ms)

    return clog


def garbage(context: GeneratorContext) -> Iterator[Action]:
    """Corrupt some messages in one direction for a while."""
    for source, target in context.pair():
        yield Corrupt(source, target, context.entropy.randint(1, CORRUPT_MAX_PERCENT))
        context.end_later(Corrupt(source, target, 0))


def black_holes(context: GeneratorContext) -> Iterator[Action]:
    """Drop large messages in one direction for a while."""
    for source, target in context.pair():
        yield BlackHole(source, target, context.entropy.randint(*HOLE_SIZE))
        context.end_later(BlackHole(source, target, 0))


def half_open_connections(context: GeneratorContext) -> Iterator[Action]:
    """Leave the connections from one host to another half-open."""
    for host, other in context.pair():
        yield MakeHalfOpen(host, other)


def end_faults(simulation: Simulation) -> None:
    """End all faults of links, firewalls and NATs."""
    simulation.world.network.heal()
    simulation.world.network.end_link_faults()


def _loss_percent(value: int) -> int:
    return max(0, min(value, TOTAL_LOSS))


def _percent(value: int) -> int:
    """Clamp a percentage so that some traffic always passes."""
    return max(0, min(value, PERCENT_MAX))
