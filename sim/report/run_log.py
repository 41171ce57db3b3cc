"""What happened in a run, as data: the entries that texts and pictures are made of.

`recorder` writes a log when somebody asks for one. `describe` has the words for its entries; `transcript` and `picture`
choose and arrange them.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from typing import TypeVar

from core.effects import Ok, Refusal
from core.events import AttachRequested, CommandReceived, ContainerGone, DetachRequested
from core.kernel.objects import Op, OpResult
from core.log_level import LogLevel
from core.protocol.messages import Message
from crdt.fact import Fact, Origin
from sim.action import Action
from sim.run import Report


class DeliveryStatus(Enum):
    """What became of something that was on its way."""

    ARRIVED = "arrived"
    """A message reached its host, a write the disk."""
    FAILED = "failed"
    """The disk did not take it."""
    LOST = "lost"
    """The connection or the host it belonged to ended first."""
    UNDER_WAY = "under way"
    """The run ends before."""


@dataclass(frozen=True, slots=True)
class Performed:
    """Somebody did something, or something went wrong: a step of the scenario."""

    at_us: int
    """Virtual microseconds from the beginning."""
    action: Action


@dataclass(frozen=True, slots=True)
class Began:
    """An agent started."""

    at_us: int
    """Virtual microseconds from the beginning."""
    host: int


@dataclass(frozen=True, slots=True)
class Ended:
    """An agent ended."""

    at_us: int
    """Virtual microseconds from the beginning."""
    host: int
    power: bool
    """The machine went down with it."""


@dataclass(frozen=True, slots=True)
class Wrote:
    """A host handed facts of its own to its disk."""

    at_us: int
    """Virtual microseconds from the beginning."""
    host: int
    origin: Origin
    """Whose they are: the host in its present incarnation."""
    facts: tuple[Fact, ...]
    done_us: int
    """When they were on disk, or when that became impossible, or when the run ended."""
    fate: DeliveryStatus


@dataclass(frozen=True, slots=True)
class Sent:
    """A message between two hosts."""

    at_us: int
    """When it was sent, in virtual microseconds from the beginning."""
    source: int
    target: int
    message: Message
    done_us: int
    """When it arrived, or when that became impossible, or when the run ended."""
    fate: DeliveryStatus
    was_cut: bool
    """There was no path when it was sent."""


@dataclass(frozen=True, slots=True)
class Asked:
    """Somebody asked an agent for something."""

    at_us: int
    """Virtual microseconds from the beginning."""
    host: int
    question: CommandReceived | AttachRequested | DetachRequested
    done_us: int
    """When it was answered, or when that became impossible, or when the run ended."""
    reply: Ok | Refusal | None
    """The answer; None when there was none."""


@dataclass(frozen=True, slots=True)
class ContainerEnded:
    """An agent was told that a container has gone."""

    at_us: int
    """Virtual microseconds from the beginning."""
    host: int
    event: ContainerGone


@dataclass(frozen=True, slots=True)
class Operated:
    """A kernel operation was carried out, or was not."""

    at_us: int
    """Virtual microseconds from the beginning."""
    host: int
    op: Op
    """What was to be done."""
    result: OpResult


@dataclass(frozen=True, slots=True)
class Noted:
    """An agent wrote to its log."""

    at_us: int
    """Virtual microseconds from the beginning."""
    host: int
    level: LogLevel
    """`DEBU`, `INFO`, `WARN` or `ERRO`."""
    text: str
    """One line."""


@dataclass(frozen=True, slots=True)
class PathsCut:
    """From now on these paths are cut, and no others."""

    at_us: int
    """Virtual microseconds from the beginning."""
    pairs: tuple[tuple[int, int], ...]
    """From whom to whom nothing gets; paths that never were are not among them."""


Kind = TypeVar("Kind")
LogEntry = Performed | Began | Ended | Wrote | Sent | Asked | ContainerEnded | Operated | Noted | PathsCut


@dataclass(frozen=True, slots=True)
class RunLog:
    """A run."""

    report: Report
    """What came of it; its scenario names the hosts and holds all steps."""
    entries: tuple[LogEntry, ...]
    left_out: int
    """Happenings too many to be remembered: the oldest messages, writes and operations."""
    faults_end_us: int
    """When faults ended and all had to come right; the end of the run if it did not get so far."""
    end_us: int
    """When the run ends, in virtual microseconds: all is well, or a promise was broken."""

    @property
    def names(self) -> tuple[str, ...]:
        """Return what the hosts are called."""
        return tuple(host.nickname for host in self.report.scenario.hosts)

    def all(self, kind: type[Kind]) -> tuple[Kind, ...]:
        """Return all entries of a kind, in order."""
        return tuple(item for item in self.entries if isinstance(item, kind))
