"""Plays a story on weavenet and on the twin at once, and returns the first difference."""

import os
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.plain_switch import accepted, bystanders, events, story_file
from tests.plain_switch.accepted import disruptions
from tests.plain_switch.observation import Observation
from tests.plain_switch.situation import Situation
from tests.plain_switch.stage import Stage
from tests.plain_switch.steps import Change, Event, SetPolicy, Setup, Story, Traffic
from tests.plain_switch.traffic import EXCHANGES
from tests.plain_switch.twin import Twin
from tests.plain_switch.weavenet import Weavenet
from tests.support import namespace_machine


@dataclass(frozen=True, slots=True)
class Pace:
    """How long a play waits. Haste can make up a difference, so only a careful play confirms one."""

    quiet_s: float
    """How long nothing must arrive before a packet counts as lost."""
    patience_s: float
    """How long the observations may differ."""
    linger_s: float
    """The pause after each step, for packets that are still on their way."""
    is_careful: bool = False


HASTY = Pace(quiet_s=0.003, patience_s=0.3, linger_s=0)
SHRINKING = Pace(quiet_s=0.01, patience_s=0.1, linger_s=0.002)
CAREFUL = Pace(quiet_s=0.25, patience_s=3, linger_s=0.25, is_careful=True)
SLEEVE_LINGER_S = 0.002
"""The kernel delivers a packet while it is being sent, but the sleeve is a process."""
TRANSFER_PAUSE_S = 0.5
"""More than TCP's first retransmission timeout."""
SIGHTINGS_SHOWN = 4
POLL_S = 0.0005


@dataclass(frozen=True, slots=True)
class Difference:
    index: int
    """Of the step in the story."""
    twin: str
    weavenet: str

    def __str__(self) -> str:
        return f"  twin:     {self.twin}\n  weavenet: {self.weavenet}"


class _Parted(Exception):
    """The networks differ in an accepted way, after which they cannot be compared."""


@contextmanager
def fresh_hosts(setup: Setup, command: Path, logs: Path) -> Iterator[Player]:
    """Start both networks, and remove them afterwards. If anything raises, the agents' logs are saved in `logs`."""
    with ExitStack() as cleanup:
        folder, lock = namespace_machine.new_folder()
        cleanup.callback(os.close, lock)
        cleanup.callback(namespace_machine.remove, folder)
        weavenet, twin = Weavenet(setup, cleanup, command, folder), Twin(setup, cleanup)
        thread = cleanup.enter_context(ThreadPoolExecutor(1))
        try:
            _at_once(thread, twin.start, weavenet.start)
            yield Player(twin, weavenet, thread)
        except Exception:
            weavenet.save_logs(logs)
            raise


class Player:
    """Plays stories on one pair of networks."""

    def __init__(self, twin: Twin, weavenet: Weavenet, thread: ThreadPoolExecutor) -> None:
        self._weavenet = weavenet
        self._stages = Stage(twin), Stage(weavenet)
        self._thread = thread
        self._changes: list[Change] = []
        self._plays = 0
        self.steps = 0
        """How many were played."""

    def can_play(self, story: Story) -> bool:
        """Return whether the hosts are as the story needs them, once its changes are made."""
        return story.setup == self._weavenet.setup and story.changes[: len(self._changes)] == tuple(self._changes)

    def play(self, story: Story, pace: Pace, say: Callable[[str], None] | None = None) -> Difference | None:
        """Play until the first difference. `say` gets a line for each step."""
        self._plays += 1
        self._on_both(lambda stage: events.prepare(stage, story, self._plays))
        self._settle(pace, has_new_policy=True)
        situation = Situation(story)
        for index, step in enumerate(story.steps):
            if not accepted.is_playable(situation, step):
                continue
            self.steps += 1
            if say:
                say(story_file.describe(step))
            if isinstance(step, Event):
                self._carry_out(step, pace)
            else:
                try:
                    expected, seen = self._exchange(situation, step, pace)
                except _Parted:
                    return None
                if expected != seen:
                    return Difference(index, expected, seen)
                if say:
                    say(f"  {seen}")
                self._end_exchange()
            situation.advance(step)
        return None

    def _carry_out(self, event: Event, pace: Pace) -> None:
        if event in self._changes:
            return
        self._on_both(lambda stage: events.carry_out(stage, event))
        if isinstance(event, Change):
            self._changes.append(event)
            pace = CAREFUL
        self._settle(pace, has_new_policy=isinstance(event, SetPolicy | Change))

    def _settle(self, pace: Pace, *, has_new_policy: bool) -> None:
        if pace.is_careful and has_new_policy:
            self._weavenet.wait_for_enforcement()
        time.sleep(max(pace.quiet_s if pace.is_careful else 0, self._linger_s(pace)))

    def _end_exchange(self) -> None:
        """Leave no segment for a later step, where it would decide whether a bridge floods."""
        for stage in self._stages:
            stage.send_delayed_acks()
        if self._weavenet.has_sleeve and self._stages[1].connections:
            time.sleep(SLEEVE_LINGER_S)

    def _linger_s(self, pace: Pace) -> float:
        return max(pace.linger_s, SLEEVE_LINGER_S if self._weavenet.has_sleeve else 0)

    def _exchange(self, situation: Situation, step: Traffic, pace: Pace) -> tuple[str, str]:
        """Send a step's traffic, and return what was seen on the twin and on weavenet, as text."""
        for stage in self._stages:
            stage.step_number = self.steps
            stage.taps.clear()
        start = EXCHANGES[type(step)]
        with closing(start(self._stages[0], step)) as on_twin, closing(start(self._stages[1], step)) as on_weavenet:
            pairs = zip(on_twin, on_weavenet, strict=True)
            expected, seen = _watch(situation, step, pairs, pace, self._linger_s(pace))
        if expected.sightings != seen.sightings:
            if self._is_twin_only_stale(situation, step, expected, seen):
                raise _Parted
            return _contrast(expected, seen), _contrast(seen, expected)
        captures = (stage.taps.captures() for stage in self._stages)
        return bystanders.compare(situation, *captures) or (str(seen), str(seen))

    def _is_twin_only_stale(
        self, situation: Situation, step: Traffic, expected: Observation, seen: Observation
    ) -> bool:
        """Return whether the twin delivers as much as weavenet has, once its tables are correct. The story must end."""
        if not disruptions.may_have_outlived_twin(situation, step, expected, seen):
            return False
        twin, repetition = self._stages[0], disruptions.repetition_of(situation, step)
        events.correct_tables(twin, [name for name in situation.story.cast if situation.is_on_segment(name)])
        # The announcements release packets that have waited for ARP, which must not count.
        self.steps += 1
        twin.step_number = self.steps
        for number in list(twin.connections):
            twin.drop_connection(number)
        with closing(EXCHANGES[type(repetition)](twin, repetition)) as exchange:
            deadline_s = time.monotonic() + CAREFUL.quiet_s
            while not (repeated := next(exchange)).is_complete and time.monotonic() < deadline_s:
                time.sleep(HASTY.quiet_s)
        return disruptions.has_twin_caught_up(step, repeated, seen)

    def _on_both(self, action: Callable[[Stage], None]) -> None:
        _at_once(self._thread, lambda: action(self._stages[0]), lambda: action(self._stages[1]))


def _at_once(thread: ThreadPoolExecutor, on_thread: Callable[[], None], here: Callable[[], None]) -> None:
    """Run two actions side by side; both mostly wait for the kernel."""
    future = thread.submit(on_thread)
    try:
        here()
    finally:
        future.result()


def _watch(
    situation: Situation, step: Traffic, pairs: Iterator[tuple[Observation, Observation]], pace: Pace, linger_s: float
) -> tuple[Observation, Observation]:
    """Poll both networks until they agree and nothing more is due, or patience ends. Raises: _Parted."""
    expected, seen = next(pairs)
    start_s, agreed_s = time.monotonic(), None
    while True:
        now_s = time.monotonic()
        waited_s = now_s - start_s - (TRANSFER_PAUSE_S if expected.is_under_way or seen.is_under_way else 0)
        expected = accepted.corrected(situation, step, expected, seen)
        is_final = expected.is_complete or waited_s > pace.quiet_s
        if expected.sightings == seen.sightings and is_final:
            agreed_s = agreed_s or now_s
            if now_s - agreed_s >= linger_s:
                return expected, seen
        elif is_final and accepted.has_outlived_twin(situation, step, expected, seen):
            raise _Parted
        elif waited_s > pace.patience_s:
            return expected, seen
        time.sleep(max(POLL_S, waited_s / 10))
        expected, seen = next(pairs)


def _contrast(one: Observation, other: Observation) -> str:
    """Return an observation as text. Of a long one, that has only what the other one lacks."""
    if max(len(one.sightings), len(other.sightings)) <= SIGHTINGS_SHOWN:
        return str(one)
    own = tuple((Counter(one.sightings) - Counter(other.sightings)).elements())
    return f"{Observation(own)} besides the {len(one.sightings) - len(own)} that both saw"
