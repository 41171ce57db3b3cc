"""Tests how quickly probes detect the failure and recovery of a lossy path, in simulated time."""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest

from datapath.probes.failure_detection import RESTING, STANDBY, WATCHED, Liveness, Pace

STEP_MS = 25
Losses = Callable[[int, int], bool]


class Two:
    """Both ends of a path with a one-way delay of 25 ms."""

    def __init__(self) -> None:
        self.now_ms = 0
        self.ends = (Liveness(0), Liveness(0))
        self.changes: list[tuple[int, int, bool]] = []
        self.sent = [0, 0]
        self._flying: list[tuple[int, bool, bool, bool, int]] = []
        self.is_old = [False, False]

    def run(self, duration_ms: int, is_lost: Losses) -> None:
        for _ in range(duration_ms // STEP_MS):
            self.now_ms += STEP_MS
            before = [end.is_up for end in self.ends]
            for to, hears, asks, answers, pause_ms in self._flying:
                self.ends[to].heard(self.now_ms, hears_us=hears, asks=asks, answers=answers, pause_ms=pause_ms)
            self._flying.clear()
            for number, end in enumerate(self.ends):
                end.tick(self.now_ms)
                if end.is_due(self.now_ms):
                    if not is_lost(number, self.now_ms):
                        pause_ms = 0 if self.is_old[number] else end.pause_ms
                        self._flying.append((1 - number, end.hears, end.asks, end.answers, pause_ms))
                    end.sent(self.now_ms)
                    self.sent[number] += 1
                if end.is_up != before[number]:
                    self.changes.append((self.now_ms, number, end.is_up))


def nothing(_: int, __: int) -> bool:
    return False


def everything(_: int, __: int) -> bool:
    return True


def test_new_path_comes_up_at_both_ends_within_a_second() -> None:
    two = Two()
    two.run(1_000, nothing)
    assert [end.is_up for end in two.ends] == [True, True]
    assert len(two.changes) == 2


@pytest.mark.parametrize("deaf", [0, 1, None])
def test_both_ends_detect_failure_within_three_seconds_and_recovery_within_five(deaf: int | None) -> None:
    two = Two()
    two.run(10_000, nothing)
    two.run(3_000, everything if deaf is None else lambda sender, _: sender == 1 - deaf)
    assert [end.is_up for end in two.ends] == [False, False]
    two.run(27_000, everything if deaf is None else lambda sender, _: sender == 1 - deaf)
    two.run(60_000 if deaf is None else 0, everything)
    two.run(5_000, nothing)
    assert [end.is_up for end in two.ends] == [True, True]


@pytest.mark.parametrize("seed", range(3))
def test_path_does_not_flap_at_thirty_percent_loss(seed: int) -> None:
    rng = random.Random(seed)
    two = Two()
    two.run(20_000, nothing)
    two.changes.clear()
    two.run(100_000 * STEP_MS, lambda _, __: rng.random() < 0.3)
    assert two.changes == []


@pytest.mark.parametrize("seed", range(5))
def test_a_transport_recovers_within_five_seconds_at_thirty_percent_loss(seed: int) -> None:
    rng = random.Random(seed)
    two = Two()
    two.run(10_000, nothing)
    two.run(20_000, everything)
    two.changes.clear()
    two.run(5_000, lambda _, __: rng.random() < 0.3)
    assert [end.is_up for end in two.ends] == [True, True]
    assert len(two.changes) == 2


def test_path_that_works_only_for_a_second_at_a_time_stays_down() -> None:
    two = Two()
    two.run(10_000, nothing)
    two.run(10_000, everything)
    two.changes.clear()
    for _ in range(50):
        two.run(1_000, nothing)
        two.run(4_000, everything)
    assert two.changes == []


def resting(pace: Pace, *old: int) -> Two:
    """Return both ends of an idle path. The ends listed in `old` behave like version 0.1.0."""
    two = Two()
    for number in old:
        two.is_old[number] = True
    two.run(10_000, nothing)
    for end in two.ends:
        end.set_pace(pace, two.now_ms)
    two.run(10_000, nothing)
    two.sent = [0, 0]
    two.changes.clear()
    return two


@pytest.mark.parametrize(("pace", "most"), [(RESTING, 13), (STANDBY, 7)])
def test_idle_or_standby_path_is_probed_at_a_low_rate(pace: Pace, most: int) -> None:
    two = resting(pace)
    two.run(60_000, nothing)
    assert max(two.sent) <= most
    assert two.changes == []


def test_idle_path_goes_down_soon_after_a_missed_probe() -> None:
    two = resting(RESTING)
    two.run(2_500, everything)
    assert [end.is_up for end in two.ends] == [True, True]
    two.run(6_000, everything)
    assert [end.is_up for end in two.ends] == [False, False]


@pytest.mark.parametrize("pace", [RESTING, STANDBY])
@pytest.mark.parametrize("users", [(0,), (1,), (0, 1)])
def test_dead_idle_path_is_detected_within_three_seconds_of_first_use(users: tuple[int, ...], pace: Pace) -> None:
    two = resting(pace)
    two.run(1_000, everything)
    for user in users:
        two.ends[user].set_pace(WATCHED, two.now_ms)
    two.run(3_000, everything)
    assert [two.ends[user].is_up for user in users] == [False] * len(users)


@pytest.mark.parametrize("deaf", [0, 1, None])
def test_path_watched_by_only_one_end_gets_replies_and_fast_failure_detection(deaf: int | None) -> None:
    two = resting(RESTING)
    two.ends[0].set_pace(WATCHED, two.now_ms)
    two.run(60_000, nothing)
    assert two.changes == []
    assert all(230 <= sent <= 250 for sent in two.sent), "each probe is answered"
    two.run(3_000, everything if deaf is None else lambda sender, _: sender == 1 - deaf)
    assert not two.ends[0].is_up


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("watching", [(), (0,)])
def test_idle_path_does_not_flap_at_thirty_percent_loss(seed: int, watching: tuple[int, ...]) -> None:
    rng = random.Random(seed)
    two = resting(RESTING)
    for number in watching:
        two.ends[number].set_pace(WATCHED, two.now_ms)
    two.run(100_000 * STEP_MS, lambda _, __: rng.random() < 0.3)
    assert two.changes == []


def test_a_neighbour_of_version_0_1_0_gets_four_probes_a_second() -> None:
    two = resting(RESTING, 1)
    two.run(60_000, nothing)
    assert two.sent[0] >= 238


def test_a_neighbour_of_version_0_1_0_gets_one_probe_a_second_on_a_standby_transport() -> None:
    two = resting(STANDBY, 0, 1)
    two.run(20_000, nothing)
    assert 19 <= max(two.sent) <= 25
    two.run(8_000, everything)
    assert [end.is_up for end in two.ends] == [True, True]
    two.run(3_000, everything)
    assert [end.is_up for end in two.ends] == [False, False]


def test_probe_replies_are_rate_limited_to_ten_per_second() -> None:
    end, sent = Liveness(0), 0
    for now_ms in range(0, 10_000, 5):
        end.heard(now_ms, hears_us=True, asks=True)
        end.tick(now_ms)
        if now_ms >= end.due_ms:
            end.sent(now_ms)
            sent += 1
    assert sent <= 101


def test_data_traffic_keeps_a_path_up_but_cannot_bring_it_up() -> None:
    end = Liveness(0)
    for now_ms in range(0, 5_000, 100):
        end.note_traffic(now_ms)
        end.tick(now_ms)
    assert not end.hears
    for now_ms in (5_000, 5_100):
        end.heard(now_ms, hears_us=True, asks=False)
    for now_ms in range(5_100, 15_000, 100):
        end.note_traffic(now_ms)
        end.tick(now_ms)
    assert end.is_up


def test_end_that_misses_probes_requests_replies_at_twice_the_rate() -> None:
    two = Two()
    two.run(10_000, nothing)
    two.sent = [0, 0]
    two.run(2_000, lambda sender, _: sender == 1)
    assert two.ends[0].asks
    assert not two.ends[1].asks
    assert min(two.sent) >= 3 + 9, "who asks, and who answers"
    two.run(500, nothing)
    assert not two.ends[0].asks
