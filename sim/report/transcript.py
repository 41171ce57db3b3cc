"""Renders a simulation run as text, with one line per notable event and one column per host.

The layout follows the log of VOPR, TigerBeetle's simulator. The output is deterministic, byte for byte.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from core.effects import Ok
from core.events import AttachRequested
from core.log_level import LogLevel
from core.wording.lists import abridged
from sim.action import ActionCategory
from sim.faults.containers import ExitContainer
from sim.report.describe import Describer
from sim.report.grouping import Batch, MessageGroup, batches, flights
from sim.report.result_text import result_text_of, summary
from sim.report.run_log import (
    Asked,
    Began,
    ContainerEnded,
    DeliveryStatus,
    Ended,
    LogEntry,
    Logged,
    Operated,
    PathsCut,
    Performed,
    RunLog,
    Sent,
    Wrote,
)

LINES_MAX = 4_000
"""Beyond this limit, only the newest lines are shown."""
OUTAGES_MAX = 24
"""Further outages are only counted."""
TEXT_SIZE = 110
"""Maximum characters of facts on a line. Further facts are only counted."""
ALARMS = (LogLevel.WARNING, LogLevel.ERROR)
COLUMN_MIN = 10
"""Minimum width of a host's column: the longest label, plus padding."""
TIME_WIDTH = 10


@dataclass(frozen=True, slots=True)
class Line:
    """A line of the transcript."""

    at_us: int
    """Virtual time since the start of the run."""
    columns: str
    """The contents of the hosts' columns."""
    text: str
    """The description of the event."""
    rank: int = 2
    """Orders lines with the same time: actions, then arrivals, then their consequences."""


def transcript(log: RunLog, *, from_us: int = 0, until_us: int | None = None, lines_max: int = LINES_MAX) -> str:
    """Render a run, or an interval of it, as text. At most the newest `lines_max` lines are included."""
    until_us = log.end_us if until_us is None else until_us
    writer = _TranscriptWriter(log)
    lines = [line for line in writer.lines() if from_us <= line.at_us <= until_us]
    left_out = max(0, len(lines) - lines_max)
    notes = [f"{left_out:,} earlier lines are omitted"] if left_out else []
    notes += [f"{log.left_out:,} messages, writes and operations exceeded the log's limit"] * bool(log.left_out)
    rows = [
        f"{time_text(line.at_us):>{TIME_WIDTH}}  {line.columns:<{writer.size}}  {line.text}"
        for line in lines[left_out:]
    ]
    head = f"{'time':>{TIME_WIDTH}}  {writer.head:<{writer.size}}  event"
    margin = f"{'':>{TIME_WIDTH}}  "
    overview = (*heading(log), *_outage_lines(log, from_us, until_us))
    return "\n".join(row.rstrip() for row in (*overview, "", head, *(f"{margin}({note})" for note in notes), *rows, ""))


def heading(log: RunLog) -> tuple[str, ...]:
    """Return the lines that summarize a run and its result."""
    report, verdict = log.report, result_text_of(log)
    scenario = report.scenario
    lines = [scenario.title] if scenario.title else []
    lines.append(summary(scenario, log.end_us // 1000))
    lines.append(f"Seed {scenario.seed}, {scenario.universe} by {scenario.ring}, proof {report.proof}.")
    lines.append(f"{verdict.headline}{': ' if verdict.sentence else '.'}{verdict.sentence}")
    return (*lines, f"Invariant: {verdict.promise}.") if verdict.promise else tuple(lines)


def time_text(at_us: int) -> str:
    """Format a time, such as `4.123 s`."""
    return f"{at_us // 1_000_000}.{at_us // 1_000 % 1_000:03} s"


def _outage_lines(log: RunLog, from_us: int, until_us: int) -> Iterator[str]:
    outages = log.outages_between(from_us, until_us)
    if outages:
        yield from ("", "Outages:")
    yield from (f"  {outage.describe(log.names)}" for outage in outages[:OUTAGES_MAX])
    if len(outages) > OUTAGES_MAX:
        yield f"  ({len(outages) - OUTAGES_MAX:,} later ones are omitted)"


class _TranscriptWriter:
    """Produces the lines of one run."""

    def __init__(self, log: RunLog) -> None:
        self._log = log
        self._describer = Describer(log.report.scenario)
        self._names = log.names
        self._width = max(COLUMN_MIN, *(len(name) + 2 for name in self._names))
        self.size = self._width * len(self._names)
        self.head = "".join(f"{name:<{self._width}}" for name in self._names)
        performed = log.all(Performed)
        self._ended = {
            (item.at_us, item.action.container): None for item in performed if isinstance(item.action, ExitContainer)
        }
        self._done_to = {(item.at_us, item.action.place, item.action.tone): None for item in performed}
        cut_at = {item.at_us: None for item in log.all(PathsCut)}
        self._cut_at = {
            item.at_us: item.action.caption(self._names)
            for item in performed
            if item.action.place is None and item.at_us in cut_at
        }

    def lines(self) -> list[Line]:
        """Return all lines in order."""
        log = self._log
        lines = [line for item in log.entries for line in self._lines_of(item)]
        lines.extend(self._cut(item) for item in log.all(PathsCut))
        lines.extend(self._flight(flight) for flight in flights(log.all(Sent)))
        lines.extend(self._batch(batch) for batch in batches(log.all(Operated)))
        if log.faults_end_us < log.end_us:
            lines.append(Line(log.faults_end_us, self._rule("faults end"), ""))
        lines.append(Line(log.end_us, self._rule(result_text_of(log).short), ""))
        return sorted(lines, key=lambda line: (line.at_us, line.rank))

    def _lines_of(self, item: LogEntry) -> Iterator[Line]:
        match item:
            case Performed(at_us, action):
                caption = action.caption(self._names)
                if action.place is not None:
                    token = caption if len(caption) < self._width else caption.split()[0]
                    line = self._at(at_us, action.place, token, caption)
                    yield replace(line, rank=0)
                elif at_us not in self._cut_at:
                    yield Line(at_us, self._rule(caption), "", 0)
            case Began(at_us, host):
                if (at_us, host, ActionCategory.REPAIR) not in self._done_to:
                    yield self._at(at_us, host, "starts", f"{self._names[host]} starts")
            case Ended(at_us, host, power):
                if (at_us, host, ActionCategory.FAULT) not in self._done_to:
                    what = "loses power" if power else "crashes; its kernel keeps forwarding"
                    yield replace(self._at(at_us, host, "down", f"{self._names[host]} {what}"), rank=3)
            case Wrote():
                yield from self._write(item)
            case Asked():
                yield from self._answer(item)
            case ContainerEnded(at_us, host, event):
                if (at_us, event.container) not in self._ended:
                    yield self._at(at_us, host, "notices", f"{event.container} has exited")
            case Logged(at_us, host, level, text):
                if level in ALARMS:
                    yield self._at(at_us, host, "warns", self._describer.plain(text))
            case Sent() | Operated() | PathsCut():
                pass

    def _write(self, item: Wrote) -> Iterator[Line]:
        facts = self._some(tuple(self._describer.fact(item.origin, fact) for fact in item.facts))
        yield self._at(item.at_us, item.host, "write", facts)
        took = f"{(item.done_us - item.at_us) / 1000:.1f} ms"
        match item.fate:
            case DeliveryStatus.ARRIVED:
                yield self._at(item.done_us, item.host, "fsync", f"on disk after {took}")
            case DeliveryStatus.FAILED:
                yield self._at(item.done_us, item.host, "no space", "the write failed")
            case DeliveryStatus.LOST:
                line = self._at(item.done_us, item.host, "no fsync", f"was not on disk after {took}: {facts}")
                yield replace(line, rank=4)
            case DeliveryStatus.UNDER_WAY:
                pass

    def _answer(self, item: Asked) -> Iterator[Line]:
        if item.at_us >= self._log.faults_end_us and isinstance(item.reply, Ok):
            # Omit the requests with which the simulator reconnects the hosts after faults end.
            return
        if item.reply is None:
            token = "no answer"
        elif isinstance(item.reply, Ok):
            token = "answers"
        else:
            token = "refuses"
        took = f" after {(item.done_us - item.at_us) / 1000:.0f} ms" if item.done_us > item.at_us else ""
        # An operator's command that succeeds immediately adds nothing to the line of its action.
        if token != "answers" or took or isinstance(item.question, AttachRequested):
            line = self._at(item.done_us, item.host, token, self._describer.answer(item) + took)
            yield line if item.reply is not None else replace(line, rank=4)

    def _flight(self, flight: MessageGroup) -> Line:
        first, last = flight.first, flight.last
        facts = tuple(fact for item in flight.messages for fact in self._describer.facts_of(item.message))
        pair = f"{self._names[flight.source]} → {self._names[flight.target]}"
        if len(flight.messages) > 1:
            count = f", {len(facts)} fact{'' if len(facts) == 1 else 's'}" if facts else ""
            what = f"{pair}: {len(flight.messages)} messages{count}"
        else:
            what = f"{pair}: {self._some(facts) or type(first.message).__name__}"
        if flight.is_lost:
            return Line(first.at_us, self._arrow(flight), f"{what} (lost)")
        if first.fate is DeliveryStatus.UNDER_WAY:
            return Line(first.at_us, self._arrow(flight), f"{what} (in flight)")
        took = f"{'waited ' if flight.has_waited else ''}{(last.done_us - first.at_us) / 1000:.1f} ms"
        return Line(first.done_us, self._arrow(flight), f"{what} ({took})", 1)

    def _batch(self, batch: Batch) -> Line:
        describer = self._describer
        failed = tuple(f"{describer.op(item.op)} {describer.op_result(item.result)}" for item in batch.failed)
        worked = tuple(describer.op(item.op) for item in batch.operations if item not in batch.failed)
        return self._at(batch.begin_us, batch.host, "kernel", self._some((*failed, *worked)))

    def _at(self, at_us: int, host: int, token: str, text: str) -> Line:
        return Line(at_us, " " * (self._width * host) + token[: self._width - 1], text)

    def _rule(self, text: str) -> str:
        return f" {text} ".center(max(self.size - 2, len(text) + 6), "─")

    def _arrow(self, flight: MessageGroup) -> str:
        """Draw an arrow from the sender's column to the receiver's. It ends in a cross if the messages were lost."""
        begin, end = sorted((flight.source, flight.target))
        head, back = ("×", "×") if flight.is_lost else (">", "<")
        inner = "─" * (self._width * (end - begin) - 1)
        body = f"o{inner}{head}" if flight.source < flight.target else f"{back}{inner}o"
        return " " * (self._width * begin + 1) + body

    def _cut(self, item: PathsCut) -> Line:
        """Draw a rule for an action that changed connectivity, and list the paths that are now down."""
        pairs = dict.fromkeys(item.pairs)
        both = [(one, other) for one, other in pairs if one < other and (other, one) in pairs]
        one_way = [pair for pair in pairs if tuple(sorted(pair)) not in both]
        descriptions = [f"{self._names[one]} and {self._names[other]}" for one, other in both]
        descriptions += [f"{self._names[one]} to {self._names[other]}" for one, other in one_way]
        text = f"no path between {', '.join(descriptions)}" if descriptions else "all paths are up"
        return Line(item.at_us, self._rule(self._cut_at.get(item.at_us, "paths change")), text, 0)

    def _some(self, texts: tuple[str, ...]) -> str:
        shown, size = 1, len(texts[0]) if texts else 0
        while shown < len(texts) and size + len(texts[shown]) + 2 <= TEXT_SIZE:
            size += len(texts[shown]) + 2
            shown += 1
        return abridged(texts, shown, separator="; ", rest="; {} more")
