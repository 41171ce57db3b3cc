"""Condenses a simulation's log for display, by grouping bursts of messages and batches of kernel operations.

A burst is more than `FEW` messages in quick succession, with the same sender, receiver and delivery status. Routine
messages, which carry neither replicated records nor requests, are mostly omitted.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from core.kernel.objects import Done, Unchanged, Verb
from core.protocol.messages import Deltas, Message, Routed
from sim.report.run_log import DeliveryStatus, Operated, Sent

FEW = 5
"""Up to this many messages between two hosts are shown individually."""
BURST_US = 60_000
"""The maximum gap between two messages of one burst."""
WAITING_US = 2_000_000
"""The same for messages that hit a partition, where they accumulate over a longer time."""
BATCH_US = 10_000
"""The maximum gap between two operations of one batch. A reconciliation plan takes a few milliseconds."""


@dataclass(frozen=True, slots=True)
class MessageGroup:
    """A single message or a burst from one host to another, shown as one item."""

    source: int
    target: int
    messages: tuple[Sent, ...]
    """In sending order. All have the same delivery status and the same `was_cut`."""

    @property
    def first(self) -> Sent:
        """Return the first message."""
        return self.messages[0]

    @property
    def last(self) -> Sent:
        """Return the last message."""
        return self.messages[-1]

    @property
    def is_lost(self) -> bool:
        """Return whether the messages were lost."""
        return self.first.fate is DeliveryStatus.LOST

    @property
    def has_waited(self) -> bool:
        """Return whether the messages hit a partition, regardless of whether they arrived."""
        return self.first.was_cut


@dataclass(frozen=True, slots=True)
class Batch:
    """Kernel operations on one host in quick succession."""

    host: int
    operations: tuple[Operated, ...]

    @property
    def begin_us(self) -> int:
        """Return the time of the first operation."""
        return self.operations[0].at_us

    @property
    def end_us(self) -> int:
        """Return the time of the last operation."""
        return self.operations[-1].at_us

    @property
    def failed(self) -> tuple[Operated, ...]:
        """Return the operations that failed."""
        return tuple(item for item in self.operations if not isinstance(item.result, Done | Unchanged))

    @property
    def tally(self) -> str:
        """Return the numbers of created, changed and removed objects, such as `+4 ~1`."""
        worked = [item.op.verb for item in self.operations if isinstance(item.result, Done | Unchanged)]
        counts = ((sign, worked.count(verb)) for verb, sign in TALLY.items())
        return " ".join(f"{sign}{count}" for sign, count in counts if count)


TALLY = {Verb.CREATE: "+", Verb.CHANGE: "~", Verb.REMOVE: "−"}


def has_news(message: Message) -> bool:
    """Return whether a message carries facts, or a request that changes facts."""
    return isinstance(message, Routed) or (isinstance(message, Deltas) and any(delta.facts for delta in message.deltas))


def flights(sent: Iterable[Sent], *, burst_us: int = BURST_US, chatter: bool = False) -> list[MessageGroup]:
    """Group messages. Unless `chatter` is set, those that carry neither facts nor requests are omitted.

    Such a message is still shown if it hit a partition. It is also shown if it is the last event of the run, because
    sending it too early may be what violated an invariant.
    """
    groups: dict[tuple[int, int, DeliveryStatus, bool], list[Sent]] = {}
    for item in sent:
        is_last = item.fate is DeliveryStatus.UNDER_WAY and item.at_us == item.done_us
        if chatter or is_last or has_news(item.message) or item.was_cut:
            groups.setdefault((item.source, item.target, item.fate, item.was_cut), []).append(item)
    result = [flight for group in groups.values() for burst in _bursts(group, burst_us) for flight in _fold(burst)]
    return sorted(result, key=lambda flight: (flight.first.at_us, flight.source, flight.target))


def batches(operated: Iterable[Operated]) -> list[Batch]:
    """Group kernel operations into batches, ordered by time and host."""
    by_host: dict[int, list[list[Operated]]] = {}
    for item in operated:
        groups = by_host.setdefault(item.host, [])
        if groups and item.at_us - groups[-1][-1].at_us <= BATCH_US:
            groups[-1].append(item)
        else:
            groups.append([item])
    result = [Batch(host, tuple(group)) for host, groups in by_host.items() for group in groups]
    return sorted(result, key=lambda batch: (batch.begin_us, batch.host))


def _bursts(group: list[Sent], burst_us: int) -> Iterator[list[Sent]]:
    burst: list[Sent] = []
    for item in group:
        if burst and item.at_us - burst[-1].at_us > (WAITING_US if item.was_cut else burst_us):
            yield burst
            burst = []
        burst.append(item)
    if burst:
        yield burst


def _fold(burst: list[Sent]) -> list[MessageGroup]:
    if len(burst) > FEW:
        return [MessageGroup(burst[0].source, burst[0].target, tuple(burst))]
    return [MessageGroup(item.source, item.target, (item,)) for item in burst]
