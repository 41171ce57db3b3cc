"""Builds the contents of a simulation's event diagram: grouped events and intervals, with times but no coordinates.

Each host has a horizontal lane, indexed like the host. `NETWORK` is the lane above the hosts, for events that affect
paths or all hosts.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from enum import Enum

from core.effects import Refusal
from core.log_level import LogLevel
from core.ordered_set import OrderedSet
from sim.action import ActionCategory
from sim.report.describe import Describer
from sim.report.grouping import BURST_US, Batch, MessageGroup, batches, flights
from sim.report.result_text import result_text_of
from sim.report.run_log import (
    Asked,
    Began,
    ContainerEnded,
    Ended,
    Logged,
    Operated,
    PathsCut,
    Performed,
    RunLog,
    Sent,
    Wrote,
)

NETWORK = -1
FLIGHTS_MAX = 1_500
"""Maximum message groups in a drawing. Beyond it, messages are grouped over wider intervals until they fit."""
NEAR_US = 1_500_000
"""An event that ends within this time of its start is drawn in the same scene."""


class Outage(Enum):
    """Why an agent is not running."""

    ABSENT = "not started"
    KILLED = "down"
    DARK = "powered off"


@dataclass(frozen=True, slots=True)
class Flag:
    """A caption at a point in time on a lane."""

    at_us: int
    lane: int
    text: str
    style: str
    """An `ActionCategory` in lower case, or `broken`, `kept`, `refusal` or `quiet`."""
    title: tuple[str, ...]
    """The lines of the tooltip."""


@dataclass(frozen=True, slots=True)
class LaneInterval:
    """An interval on a lane."""

    begin_us: int
    end_us: int
    lane: int
    text: str
    state: Outage | None = None
    """Set if the interval is an outage of the agent."""


@dataclass(frozen=True, slots=True)
class DrawingModel:
    """Everything that a timeline shows."""

    log: RunLog
    words: Describer
    flags: tuple[Flag, ...]
    """In chronological order."""
    downs: tuple[LaneInterval, ...]
    """Intervals in which agents are not running."""
    cuts: tuple[LaneInterval, ...]
    """Intervals in which a host is partitioned, on its lane, and in which any path is down, on the network lane."""
    flights: tuple[MessageGroup, ...]
    writes: tuple[Wrote, ...]
    """Journal writes."""
    batches: tuple[Batch, ...]
    answers: tuple[Asked, ...]
    """Requests from users and operators."""

    def moments(self) -> list[int]:
        """Return the distinct times at which something is drawn, in ascending order."""
        times = {0: None, self.log.faults_end_us: None, self.log.end_us: None}
        for at_us, done_us in self._spans():
            times[at_us] = None
            if done_us - at_us <= NEAR_US:
                times[done_us] = None
        return sorted(times)

    def between(self, begin_us: int, end_us: int) -> DrawingModel:
        """Return the model of an interval, with at most `FLIGHTS_MAX` message groups."""
        burst_us, sent = BURST_US, self.log.all(Sent)
        groups = _seen(self.flights, begin_us, end_us)
        while len(groups) > FLIGHTS_MAX and burst_us < self.log.end_us:
            burst_us *= 4
            groups = _seen(flights(sent, burst_us=burst_us), begin_us, end_us)
        return replace(
            self,
            flights=tuple(groups[-FLIGHTS_MAX:]),
            writes=tuple(item for item in self.writes if item.at_us <= end_us and item.done_us >= begin_us),
            batches=tuple(item for item in self.batches if item.begin_us <= end_us and item.end_us >= begin_us),
            answers=tuple(item for item in self.answers if begin_us <= item.done_us <= end_us),
        )

    def _spans(self) -> Iterator[tuple[int, int]]:
        yield from ((flag.at_us, flag.at_us) for flag in self.flags)
        for stretch in (*self.downs, *self.cuts):
            yield from ((stretch.begin_us, stretch.begin_us), (stretch.end_us, stretch.end_us))
        for flight in self.flights:
            # A message that a partition delayed is shown when the partition heals.
            if not flight.has_waited:
                yield flight.first.at_us, flight.last.done_us
        yield from ((write.at_us, write.done_us) for write in self.writes)
        yield from ((batch.begin_us, batch.end_us) for batch in self.batches)
        yield from ((answer.done_us, answer.done_us) for answer in self.answers)


def drawing_model_of(log: RunLog) -> DrawingModel:
    """Build the drawing model of a run."""
    describer = Describer(log.report.scenario)
    return DrawingModel(
        log=log,
        words=describer,
        flags=tuple(sorted(_flags(log, describer), key=lambda flag: flag.at_us)),
        downs=tuple(_downs(log)),
        cuts=tuple(_cuts(log)),
        flights=tuple(flights(log.all(Sent))),
        writes=log.all(Wrote),
        batches=tuple(batches(log.all(Operated))),
        answers=tuple(item for item in log.all(Asked) if item.at_us < log.faults_end_us),
    )


def _seen(groups: Iterable[MessageGroup], begin_us: int, end_us: int) -> list[MessageGroup]:
    return [flight for flight in groups if flight.first.at_us <= end_us and flight.last.done_us >= begin_us]


def _flags(log: RunLog, describer: Describer) -> Iterator[Flag]:
    names = log.names
    captioned: OrderedSet[tuple[int, int, ActionCategory]] = OrderedSet()
    for item in log.all(Performed):
        caption, host, tone = item.action.caption(names), item.action.place, item.action.tone
        lane = NETWORK if host is None else host
        captioned.add((item.at_us, lane, tone))
        where = "" if host is None else f"{names[host]}: "
        yield Flag(item.at_us, lane, caption, tone.value, (f"{where}{caption}",))
    for ended in log.all(Ended):
        if (ended.at_us, ended.host, ActionCategory.FAULT) not in captioned and ended.at_us < log.faults_end_us:
            text = "loses power" if ended.power else "crashes"
            yield Flag(ended.at_us, ended.host, text, ActionCategory.FAULT.value, (f"{names[ended.host]} {text}",))
    for request in log.all(Asked):
        if isinstance(request.reply, Refusal):
            yield Flag(request.done_us, request.host, "refused", "refusal", (describer.answer(request),))
    for missed in log.all(ContainerEnded):
        if (missed.at_us, missed.host, ActionCategory.USE) not in captioned:
            text = f"{missed.event.container} has exited"
            yield Flag(missed.at_us, missed.host, text, "quiet", (f"{names[missed.host]} notices: {text}",))
    for note in log.all(Logged):
        if note.level in (LogLevel.WARNING, LogLevel.ERROR):
            text = describer.plain(note.text)
            yield Flag(note.at_us, note.host, "warning", "warning", (f"{names[note.host]}: {text}",))
    yield from _ends(log)


def _ends(log: RunLog) -> Iterator[Flag]:
    if log.faults_end_us < log.end_us:
        yield Flag(log.faults_end_us, NETWORK, "faults end", "quiet", ("From here on, the cluster must converge.",))
    verdict = result_text_of(log)
    style = "kept" if verdict.is_kept else "broken"
    yield Flag(log.end_us, NETWORK, verdict.short, style, (f"{verdict.headline}. {verdict.sentence}",))


def _downs(log: RunLog) -> Iterator[LaneInterval]:
    since: dict[int, tuple[int, Outage]] = dict.fromkeys(range(len(log.names)), (0, Outage.ABSENT))
    for item in log.entries:
        if isinstance(item, Began):
            begin_us, state = since.pop(item.host, (item.at_us, Outage.KILLED))
            if begin_us < item.at_us:
                yield LaneInterval(begin_us, item.at_us, item.host, state.value, state)
        elif isinstance(item, Ended):
            # A machine can also lose power while its agent is down.
            begin_us, earlier = since.get(item.host, (item.at_us, Outage.KILLED))
            if begin_us < item.at_us:
                yield LaneInterval(begin_us, item.at_us, item.host, earlier.value, earlier)
            since[item.host] = (item.at_us, Outage.DARK if item.power else Outage.KILLED)
    for host, (begin_us, state) in since.items():
        if begin_us < log.end_us:
            yield LaneInterval(begin_us, log.end_us, host, state.value, state)


def _cuts(log: RunLog) -> Iterator[LaneInterval]:
    changes = log.all(PathsCut)
    ends = [*(change.at_us for change in changes[1:]), log.end_us]
    open_at: dict[tuple[int, str], int] = {}
    for change, end_us in zip(changes, ends, strict=False):
        texts = _isolated(change.pairs, log.names)
        for key in tuple(open_at):
            if texts.get(key[0]) != key[1]:
                yield LaneInterval(open_at.pop(key), change.at_us, *key)
        for lane, text in texts.items():
            open_at.setdefault((lane, text), change.at_us)
        if change is changes[-1]:
            for key, begin_us in open_at.items():
                yield LaneInterval(begin_us, end_us, *key)


def _isolated(pairs: tuple[tuple[int, int], ...], names: tuple[str, ...]) -> dict[int, str]:
    """Return a label for each lane that a partition isolates.

    Those are the hosts that have lost more than half of their peers. If neither end of a failed path is such a host,
    both ends count as isolated.
    """
    if not pairs:
        return {}
    lost: dict[int, OrderedSet[int]] = {}
    for source, target in pairs:
        lost.setdefault(source, OrderedSet()).add(target)
        lost.setdefault(target, OrderedSet()).add(source)
    isolated = {host: None for host, others in lost.items() if 2 * len(others) > len(names) - 1}
    for source, target in pairs:
        if source not in isolated and target not in isolated:
            isolated[source] = isolated[target] = None
    labels = {NETWORK: "some paths are down"}
    for host in sorted(isolated):
        both = [other for other in lost[host] if (host, other) in pairs and (other, host) in pairs]
        no_inbound = [other for other in lost[host] if other not in both and (other, host) in pairs]
        no_outbound = [other for other in lost[host] if other not in both and (host, other) in pairs]
        parts = [
            f"{label} {', '.join(names[other] for other in sorted(others))}"
            for label, others in (
                ("partitioned from", both),
                ("cannot receive from", no_inbound),
                ("cannot send to", no_outbound),
            )
            if others
        ]
        labels[host] = "; ".join(parts)
    return labels
