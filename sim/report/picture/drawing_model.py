"""What there is to draw in a run, folded and in time, before anything has a place.

Lanes are hosts by number; `NETWORK` is the lane above them, for what happens to paths or to all.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from enum import Enum

from core.effects import Refusal
from core.log_level import LogLevel
from sim.action import ActionCategory
from sim.report.describe import Describer
from sim.report.grouping import BURST_US, Batch, MessageGroup, batches, flights
from sim.report.result_text import result_text_of
from sim.report.run_log import (
    Asked,
    Began,
    ContainerEnded,
    Ended,
    Noted,
    Operated,
    PathsCut,
    Performed,
    RunLog,
    Sent,
    Wrote,
)

NETWORK = -1
FLIGHTS_MAX = 1_500
"""In a drawing; with more, messages further apart are folded, until there are not more: a picture is no log."""
NEAR_US = 1_500_000
"""A moment so long after its beginning is part of the same scene."""


class Outage(Enum):
    """Why an agent is not there."""

    ABSENT = "not started"
    KILLED = "down"
    DARK = "powered off"


@dataclass(frozen=True, slots=True)
class Flag:
    """A caption that stands beside a moment of a lane."""

    at_us: int
    lane: int
    text: str
    style: str
    """A `ActionCategory` in lower case, or `broken`, `kept`, `refusal`, `quiet`."""
    title: tuple[str, ...]
    """What a tooltip says, line by line."""


@dataclass(frozen=True, slots=True)
class LaneInterval:
    """Something that lasts on a lane."""

    begin_us: int
    end_us: int
    lane: int
    text: str
    state: Outage | None = None
    """Why an agent is not there, if that is what it tells."""


@dataclass(frozen=True, slots=True)
class DrawingModel:
    """All that is to be drawn."""

    log: RunLog
    words: Describer
    """How its hosts are called."""
    flags: tuple[Flag, ...]
    """In order of time."""
    downs: tuple[LaneInterval, ...]
    """When agents are not there."""
    cuts: tuple[LaneInterval, ...]
    """When hosts are cut off, on their lanes; and when there is any cut, on that of the network."""
    flights: tuple[MessageGroup, ...]
    writes: tuple[Wrote, ...]
    """What was handed to disks."""
    batches: tuple[Batch, ...]
    answers: tuple[Asked, ...]
    """Requests that users and operators made."""

    def moments(self) -> list[int]:
        """Return the times at which something is to be seen, ascending, each once."""
        times = {0: None, self.log.faults_end_us: None, self.log.end_us: None}
        for at_us, done_us in self._spans():
            times[at_us] = None
            if done_us - at_us <= NEAR_US:
                times[done_us] = None
        return sorted(times)

    def between(self, begin_us: int, end_us: int) -> DrawingModel:
        """Return what there is to draw of a part, with no more flights than a drawing has room for."""
        burst_us, sent = BURST_US, self.log.all(Sent)
        found = _seen(self.flights, begin_us, end_us)
        while len(found) > FLIGHTS_MAX and burst_us < self.log.end_us:
            burst_us *= 4
            found = _seen(flights(sent, burst_us=burst_us), begin_us, end_us)
        return replace(
            self,
            flights=tuple(found[-FLIGHTS_MAX:]),
            writes=tuple(item for item in self.writes if item.at_us <= end_us and item.done_us >= begin_us),
            batches=tuple(item for item in self.batches if item.begin_us <= end_us and item.end_us >= begin_us),
            answers=tuple(item for item in self.answers if begin_us <= item.done_us <= end_us),
        )

    def _spans(self) -> Iterator[tuple[int, int]]:
        yield from ((flag.at_us, flag.at_us) for flag in self.flags)
        for stretch in (*self.downs, *self.cuts):
            yield from ((stretch.begin_us, stretch.begin_us), (stretch.end_us, stretch.end_us))
        for flight in self.flights:
            # What ran into a cut is looked at when the cut ends.
            if not flight.has_waited:
                yield flight.first.at_us, flight.last.done_us
        yield from ((write.at_us, write.done_us) for write in self.writes)
        yield from ((batch.begin_us, batch.end_us) for batch in self.batches)
        yield from ((answer.done_us, answer.done_us) for answer in self.answers)


def drawing_model_of(log: RunLog) -> DrawingModel:
    """Return what is to be drawn of a run."""
    words = Describer(log.report.scenario)
    return DrawingModel(
        log=log,
        words=words,
        flags=tuple(sorted(_flags(log, words), key=lambda flag: flag.at_us)),
        downs=tuple(_downs(log)),
        cuts=tuple(_cuts(log)),
        flights=tuple(flights(log.all(Sent))),
        writes=log.all(Wrote),
        batches=tuple(batches(log.all(Operated))),
        answers=tuple(item for item in log.all(Asked) if item.at_us < log.faults_end_us),
    )


def _seen(found: Iterable[MessageGroup], begin_us: int, end_us: int) -> list[MessageGroup]:
    return [flight for flight in found if flight.first.at_us <= end_us and flight.last.done_us >= begin_us]


def _flags(log: RunLog, words: Describer) -> Iterator[Flag]:
    names = log.names
    told: dict[tuple[int, int, ActionCategory], None] = {}
    for item in log.all(Performed):
        caption, place, tone = item.action.caption(names), item.action.place, item.action.tone
        lane = NETWORK if place is None else place
        told[item.at_us, lane, tone] = None
        where = "" if place is None else f"{names[place]}: "
        yield Flag(item.at_us, lane, caption, tone.value, (f"{where}{caption}",))
    for ended in log.all(Ended):
        if (ended.at_us, ended.host, ActionCategory.FAULT) not in told and ended.at_us < log.faults_end_us:
            text = "loses power" if ended.power else "crashes"
            yield Flag(ended.at_us, ended.host, text, ActionCategory.FAULT.value, (f"{names[ended.host]} {text}",))
    for asked in log.all(Asked):
        if isinstance(asked.reply, Refusal):
            yield Flag(asked.done_us, asked.host, "refused", "refusal", (words.answer(asked),))
    for missed in log.all(ContainerEnded):
        if (missed.at_us, missed.host, ActionCategory.USE) not in told:
            text = f"{missed.event.container} has exited"
            yield Flag(missed.at_us, missed.host, text, "quiet", (f"{names[missed.host]} notices: {text}",))
    for noted in log.all(Noted):
        if noted.level in (LogLevel.WARNING, LogLevel.ERROR):
            text = words.plain(noted.text)
            yield Flag(noted.at_us, noted.host, "warning", "warning", (f"{names[noted.host]}: {text}",))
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
            # A dead agent's machine may lose power, too.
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
    """Return the lanes that a cut isolates, and what to say there.

    Those are the hosts that have lost more than half of the others; where a cut path has no such end, both its ends.
    """
    if not pairs:
        return {}
    lost: dict[int, dict[int, None]] = {}
    for source, target in pairs:
        lost.setdefault(source, {})[target] = None
        lost.setdefault(target, {})[source] = None
    isolated = {host: None for host, others in lost.items() if 2 * len(others) > len(names) - 1}
    for source, target in pairs:
        if source not in isolated and target not in isolated:
            isolated[source] = isolated[target] = None
    found = {NETWORK: "some paths are down"}
    for host in sorted(isolated):
        both = [other for other in lost[host] if (host, other) in pairs and (other, host) in pairs]
        deaf = [other for other in lost[host] if other not in both and (other, host) in pairs]
        mute = [other for other in lost[host] if other not in both and (host, other) in pairs]
        parts = [
            f"{words} {', '.join(names[other] for other in sorted(others))}"
            for words, others in (("partitioned from", both), ("cannot receive from", deaf), ("cannot send to", mute))
            if others
        ]
        found[host] = "; ".join(parts)
    return found
