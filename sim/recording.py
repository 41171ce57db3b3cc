"""Replays a recording of `weave launch --record`: gives the Replica the same events at the same times.

    python -m sim.recording FILE [--until SECONDS]

prints each event and the effects that follow, and compares these with the recorded ones. Nothing is simulated, and no
time is waited for. The first difference ends the replay, because everything recorded after it follows from other
effects. A difference comes from another version of the software, or from a bug: something other than events and
settings has influenced the Replica. Of another version's recording, the remaining events are shown as recorded.
"""

from __future__ import annotations

import argparse
import platform
import random
import sys
import traceback
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from itertools import chain, pairwise, zip_longest
from pathlib import Path
from textwrap import indent
from typing import TextIO

from core.config import Config, Recovered
from core.effects import Answer, Effect, Hangup, Note, Refusal
from core.events import Event, KernelDumped, OpsDone, Started
from core.formats.recording import (
    Begun,
    Decided,
    Decision,
    Entry,
    Failed,
    Recording,
    RecordingError,
    Told,
    effect_digests,
    records_of,
    version_of,
)
from core.kernel.plan import AttachmentId
from core.kernel.reconciler import Reconciler
from core.replica import Replica
from core.types import Instant
from core.version import VERSION
from sim.world.trace import effects_text, event_text

MakeReplica = Callable[[Config, Recovered, random.Random], Replica]
DIFFERENCE_SIZE_MAX = 4_000
"""Characters; one effect can hold a whole store."""
WALL_MAX_MS = 253_402_300_800_000
"""The year 10000."""


@dataclass(frozen=True, slots=True)
class Step:
    """One event, lived through again."""

    number: int
    """Of its record in the file, counted from 1."""
    at_ms: int
    """Since the first event, on the clock that decides."""
    at: Instant
    """As recorded."""
    event: Event
    effects: tuple[Effect, ...]
    """What was decided now."""
    failure: str
    """The traceback of what the replica raised now instead; empty when it decided."""
    difference: str
    """How that differs from what was recorded; empty when it does not."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """What came of a replay."""

    events: int
    length_ms: int
    """From the first to the last of them."""
    difference: str
    """Of the last step, if it had one: there the replay ended."""
    ended: str
    """Why it ends there; empty while it goes on, and after a difference."""


class TimedReconciler(Reconciler):
    """Starts its work as the reconciler did in the first recordings.

    A change that a request waited for set a timer that was due at once. Dumps and results of operations had their
    consequences in the middle of `apply`, not at its end.
    """

    def dirty(self, *owners: AttachmentId, is_awaited: bool = False) -> None:
        if is_awaited and self._context.config.datapath:
            self._run_in(0)
        super().dirty(*owners)

    def started(self, event: Started) -> None:
        super().started(event)
        super().work()

    def timer(self, name: str) -> None:
        super().timer(name)
        super().work()

    def kernel_dumped(self, event: KernelDumped) -> None:
        super().kernel_dumped(event)
        super().work()

    def ops_done(self, event: OpsDone) -> None:
        super().ops_done(event)
        super().work()

    def work(self) -> None:
        """Leave nothing for the end."""


class TimedReplica(Replica):
    """A replica as in the first recordings."""

    make_reconciler = TimedReconciler


class Replay:
    """One recording and the replica that lives through it; `steps` can be taken once."""

    def __init__(self, data: bytes, make: MakeReplica | None = None) -> None:
        """Read the bytes of a recording up to the first event. Raises: RecordingError."""
        self._recording = Recording(data)
        self.begun = self._recording.begun
        """Who was recorded."""
        if make is None:
            make = TimedReplica if _is_timed(data) else Replica
        entropy = random.Random(self.begun.entropy)
        try:
            self.replica = make(self.begun.config, self._recording.recovered, entropy)
        except Exception as error:
            raise RecordingError(f"cannot create a replica from the recorded journal: {error!r}") from error
        self.outcome = Outcome(0, 0, "", "")

    def steps(self, until_ms: int | None = None) -> Iterator[Step]:
        """Yield events, each after it was replayed, up to a moment or the first difference. Raises: RecordingError.

        After each step `replica` is as it was then, and can be asked all that a replica can be asked.
        """
        begin_ms: int | None = None
        for entry in self._recording.entries():
            mono_ms = entry.told.at.mono_ms
            begin_ms = mono_ms if begin_ms is None else begin_ms
            if until_ms is not None and mono_ms - begin_ms > until_ms:
                self.outcome = replace(self.outcome, ended=f"more follows after {_seconds(until_ms)}")
                return
            step = self._step(entry, mono_ms - begin_ms)
            self.outcome = Outcome(self.outcome.events + 1, step.at_ms, step.difference, "")
            yield step
            if step.difference:
                return
        self.outcome = replace(self.outcome, ended=self._why_it_ends())

    def _step(self, entry: Entry, at_ms: int) -> Step:
        told, recorded = entry.told, entry.decided
        effects: tuple[Effect, ...] = ()
        failure = error_text = ""
        try:
            effects = tuple(self.replica.apply(told.event, told.at))
        except Exception as error:
            # Whether it failed then, too, is what is to be found out.
            failure, error_text = "".join(traceback.format_exception(error)), repr(error)
        match recorded:
            case Decided(decisions) if failure:
                difference = f"recorded: {_names(decisions)}\nnow the replica fails: {error_text}"
            case Decided(decisions):
                difference = _difference(decisions, effects, ignore_wording=self.begun.config.version != VERSION)
            case Failed(then) if not failure:
                difference = f"recorded: the replica failed: {then}\nnow: {_names(effect_digests(effects).decisions)}"
            case Failed(then) if not error_text.startswith(then):  # a long one was cut off
                difference = f"recorded: the replica failed: {then}\nnow it fails in another way: {error_text}"
            case _:
                difference = ""
        return Step(entry.number, at_ms, told.at, told.event, effects, failure, difference)

    def _why_it_ends(self) -> str:
        recording = self._recording
        if recording.ended is not None:
            return recording.ended
        torn = f"; ignored {recording.torn_size} bytes of an incomplete record" if recording.torn_size else ""
        return f"the agent was killed, or is still running{torn}"


def _is_timed(data: bytes) -> bool:
    """Say whether a recording is of the first kind: there the dump that an agent begins with was not the last effect of
    its start. Whatever is wrong with the file is found when it is replayed."""
    try:
        first = next(Recording(data).entries(), None)
    except RecordingError:
        return False
    decided = None if first is None else first.decided
    return isinstance(decided, Decided) and any(decision.effect == "DumpKernel" for decision in decided.decisions[:-1])


def replay_recording(path: Path, until_ms: int | None, out: TextIO) -> int:
    """Replay a file and print the story; return 0 when all is decided as recorded, else 1 with the reason.

    An unreadable file is explained on standard error.
    """

    def say(text: str) -> None:
        # Texts from the operating system may hold what cannot be printed.
        print(text.encode(errors="backslashreplace").decode(), file=out)

    try:
        return _tell(path.read_bytes(), until_ms, say)
    except (OSError, RecordingError) as error:
        out.flush()
        print(f"{path}: {error.strerror if isinstance(error, OSError) else error}", file=sys.stderr)
        return 1


def _tell(data: bytes, until_ms: int | None, say: Callable[[str], None]) -> int:
    """Say the lines of a replay; return the exit status. Raises: RecordingError."""
    version, last = version_of(data) or VERSION, 0
    try:
        replay = Replay(data)
        say(_head(replay.begun))
        for step in replay.steps(until_ms):
            if not last:
                say(f"times are relative to {_date(step.at.wall_ms)}")
            say("\n".join(_lines(step)))
            last = step.number
    except RecordingError as error:
        if version == VERSION:
            raise
        say(f"DIFFERENT: {error}")
    else:
        outcome = replay.outcome
        span = f"{outcome.events} events in {_seconds(outcome.length_ms)}"
        if not outcome.difference:
            say(f"identical: {span}; the end: {outcome.ended}")
            return 0
        say(f"DIFFERENT: {span}, then, at record {last}, {event_text(step.event)}")
        say(indent(outcome.difference, "  "))
        say(f"recorded by {_software(replay.begun)}; replayed by weave {VERSION} on Python {platform.python_version()}")
    if version != VERSION:
        say("the remaining events are not replayed; each is shown with the kinds of its recorded effects")
        for line in _recorded_lines(data, last + 1, until_ms):
            say(line)
        say(f"only weave {version} replays all of this recording; this is {VERSION}")
    return 1


def _recorded_lines(data: bytes, after: int, until_ms: int | None) -> Iterator[str]:
    """Yield a line for each event after the record with a number. Raises: RecordingError."""
    begin_ms: int | None = None
    for (number, record), (_, following) in pairwise(chain(records_of(data), [(0, None)])):
        if isinstance(record, RecordingError) and number > after:
            yield f"{'':>12}  unknown to this version: {record}"
        if not isinstance(record, Told):
            continue
        begin_ms = record.at.mono_ms if begin_ms is None else begin_ms
        at_ms = record.at.mono_ms - begin_ms
        if until_ms is not None and at_ms > until_ms:
            return
        if number > after:
            effects = _names(following.decisions) if isinstance(following, Decided) else following or "not recorded"
            yield f"{_seconds(at_ms):>12}  {event_text(record.event)} -> {effects}"


def _head(begun: Begun) -> str:
    config = begun.config
    return (
        f"{config.peer}({config.nickname}), incarnation {begun.origin.incarnation}, {begun.stream_count} streams in "
        f"the journal; {_software(begun)}"
    )


def _software(begun: Begun) -> str:
    return f"weave {begun.config.version} on Python {begun.python}"


def _lines(step: Step) -> Iterator[str]:
    done: list[Effect] = [effect for effect in step.effects if not isinstance(effect, Note)]
    yield f"{_seconds(step.at_ms):>12}  {event_text(step.event)} -> {effects_text(done)}".rstrip()
    for effect in step.effects:
        if isinstance(effect, Note):
            yield f"{'':>12}  {effect.level}: {effect.text}"
    if step.failure:
        yield indent(step.failure.rstrip(), f"{'':>14}")


def _difference(recorded: tuple[Decision, ...], effects: Sequence[Effect], *, ignore_wording: bool) -> str:
    """Say where decisions first differ; nothing if they do not."""
    decided = effect_digests(effects).decisions
    shown = [effect for effect in effects if not isinstance(effect, Note)]
    if ignore_wording and len(decided) == len(recorded):
        # Only digests are recorded, so an effect whose message may have been reworded is compared by its type.
        decided = tuple(
            then if then.effect == now.effect and _has_message(effect) else now
            for then, now, effect in zip(recorded, decided, shown, strict=True)
        )
    if decided == recorded:
        return ""
    pairs = zip_longest(recorded, decided)
    index = next(index for index, (then, now) in enumerate(pairs) if then != now)
    then = (
        f"the recording has {recorded[index].effect}"
        if index < len(recorded)
        else "the recording has no further effect"
    )
    now = repr(shown[index])[:DIFFERENCE_SIZE_MAX] if index < len(shown) else "no further effect"
    if index < min(len(recorded), len(shown)) and recorded[index].effect == decided[index].effect:
        then += " with different values"
    return (
        f"recorded: {_names(recorded)}\nnow:      {_names(decided)}\neffect {index + 1} is the first that differs: "
        f"{then}; the replay has {now}"
    )


def _has_message(effect: Effect) -> bool:
    return isinstance(effect, Hangup) or (isinstance(effect, Answer) and isinstance(effect.reply, Refusal))


def _names(decisions: Sequence[Decision]) -> str:
    return ", ".join(decision.effect for decision in decisions) or "nothing"


def _seconds(ms: int) -> str:
    return f"{ms // 1000}.{ms % 1000:03} s"


def _date(wall_ms: int) -> str:
    if not 0 <= wall_ms < WALL_MAX_MS:
        return f"an invalid time, {wall_ms} ms since 1970"
    return f"{datetime.fromtimestamp(wall_ms / 1000, UTC):%Y/%m/%d %H:%M:%S.%f} UTC"


def main(arguments: Sequence[str]) -> int:
    """Replay a recording; return 1 if anything differs."""
    parser = argparse.ArgumentParser(prog="python -m sim.recording", description="Replay the recording of an agent.")
    parser.add_argument("file", type=Path, help="file written by `weave launch --record`")
    parser.add_argument("--until", type=float, metavar="SECONDS", help="stop this long after the first event")
    asked = parser.parse_args(arguments)
    return replay_recording(asked.file, None if asked.until is None else round(asked.until * 1000), sys.stdout)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
