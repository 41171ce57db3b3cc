"""Defines the data types for the log of a simulation run, from which its text and diagram reports are rendered.

`recorder` writes the log on request. `describe` turns its entries into text, and `transcript` and `picture` select and
arrange them. All times are virtual microseconds since the start of the run.
"""

from dataclasses import dataclass
from enum import Enum

from core.effects import Ok, Refusal
from core.events import AttachRequested, CommandReceived, ContainerGone, DetachRequested
from core.kernel.objects import Op, OpResult
from core.log_level import LogLevel
from core.protocol.messages import Message
from crdt.fact import Fact, Origin
from sim.action import Action
from sim.run import CheckedExpectation, Report


class DeliveryStatus(Enum):
    """The outcome of a message or a write."""

    ARRIVED = "arrived"
    """The message was delivered, or the write became durable."""
    FAILED = "failed"
    """The disk rejected the write."""
    LOST = "lost"
    """Its connection closed, or its host crashed, first."""
    UNDER_WAY = "under way"
    """It was still in flight at the end of the run."""


@dataclass(frozen=True, slots=True)
class Performed:
    """A step of the scenario was applied."""

    at_us: int
    action: Action


@dataclass(frozen=True, slots=True)
class Began:
    """An agent started."""

    at_us: int
    host: int


@dataclass(frozen=True, slots=True)
class Ended:
    """An agent stopped."""

    at_us: int
    host: int
    power: bool
    """Whether the machine also lost power."""


@dataclass(frozen=True, slots=True)
class Wrote:
    """A host submitted its own facts to its disk."""

    at_us: int
    host: int
    origin: Origin
    """The host's current incarnation."""
    facts: tuple[Fact, ...]
    done_us: int
    """When the write completed or failed, or when the run ended."""
    fate: DeliveryStatus


@dataclass(frozen=True, slots=True)
class Sent:
    """A message between two hosts."""

    at_us: int
    """When it was sent."""
    source: int
    target: int
    message: Message
    done_us: int
    """When it was delivered or lost, or when the run ended."""
    fate: DeliveryStatus
    was_cut: bool
    """Whether the path was down when it was sent."""


@dataclass(frozen=True, slots=True)
class Asked:
    """A request to an agent."""

    at_us: int
    host: int
    question: CommandReceived | AttachRequested | DetachRequested
    done_us: int
    """When the agent responded or crashed, or when the run ended."""
    reply: Ok | Refusal | None
    """None if there was no response."""


@dataclass(frozen=True, slots=True)
class ContainerEnded:
    """An agent was notified that a container has exited."""

    at_us: int
    host: int
    event: ContainerGone


@dataclass(frozen=True, slots=True)
class Operated:
    """A kernel operation, successful or not."""

    at_us: int
    host: int
    op: Op
    result: OpResult


@dataclass(frozen=True, slots=True)
class Logged:
    """An agent logged a message."""

    at_us: int
    host: int
    level: LogLevel
    """`DEBU`, `INFO`, `WARN` or `ERRO`."""
    text: str


@dataclass(frozen=True, slots=True)
class PathsCut:
    """The set of paths that are down has changed."""

    at_us: int
    pairs: tuple[tuple[int, int], ...]
    """The source and target of every path that is now down, excluding those that the topology never had."""


class OutageKind(Enum):
    """What fails between two hosts."""

    POWER = "a host is off"
    TRAFFIC = "no traffic"
    """Frames between their containers are lost in at least one direction."""
    ROUTE = "no route"
    """This is all that can be observed if one of them has no container."""
    DNS = "not resolved"
    """The first does not resolve the names of the second."""


@dataclass(frozen=True, slots=True)
class Outage:
    """An interval in which something failed between two hosts."""

    kind: OutageKind
    one: int
    other: int
    begin_us: int
    end_us: int
    """The first sample that succeeded again, or the end of the run."""

    @property
    def interval_text(self) -> str:
        """The interval, such as `5.0 s to 26.0 s`."""
        return f"{self.begin_us / 1_000_000:.1f} s to {self.end_us / 1_000_000:.1f} s"

    def describe(self, names: tuple[str, ...]) -> str:
        """Describe the outage in one line. `names` are the nicknames of all hosts."""
        one, other = names[self.one], names[self.other]
        if self.kind is OutageKind.DNS:
            return f"{one} does not resolve the names of {other} from {self.interval_text}"
        return f"{one} and {other} cannot reach each other from {self.interval_text}: {self.kind.value}"


LogEntry = Performed | Began | Ended | Wrote | Sent | Asked | ContainerEnded | Operated | Logged | PathsCut


@dataclass(frozen=True, slots=True)
class RunLog:
    """The log of one run."""

    report: Report
    """The result. Its scenario names the hosts and contains all steps."""
    entries: tuple[LogEntry, ...]
    left_out: int
    """Number of old messages, writes and operations that were dropped because of the limit."""
    faults_end_us: int
    """The end of the safety phase, or the end of the run if that came first."""
    end_us: int
    """The time of convergence, or of the violation."""
    outages: tuple[Outage, ...]
    """In the order in which they began. Large networks are not observed."""
    expectations: tuple[CheckedExpectation, ...]

    @property
    def names(self) -> tuple[str, ...]:
        """Return the nicknames of the hosts."""
        return tuple(host.nickname for host in self.report.scenario.hosts)

    def all[Kind](self, kind: type[Kind]) -> tuple[Kind, ...]:
        """Return all entries of a kind, in order."""
        return tuple(item for item in self.entries if isinstance(item, kind))

    def outages_between(self, begin_us: int, end_us: int) -> tuple[Outage, ...]:
        """Return the outages that overlap an interval."""
        return tuple(outage for outage in self.outages if outage.begin_us <= end_us and outage.end_us >= begin_us)
