"""Tests how quickly probes detect the failure and recovery of a lossy path, in simulated time."""

import random
from collections.abc import Callable

import pytest

from core.mesh.transports.failure_detection import RESTING, STANDBY, WATCHED, Liveness, Pace

STEP_MS = 25
LossModel = Callable[[int, int], bool]


class ProbedPath:
    """Both ends of a path with a one-way delay of 25 ms."""

    def __init__(self) -> None:
        self.now_ms = 0
        self.ends = (Liveness(0), Liveness(0))
        self.changes: list[tuple[int, int, bool]] = []
        self.sent = [0, 0]
        self._in_flight: list[tuple[int, bool, bool, bool, int]] = []

    def run(self, duration_ms: int, is_lost: LossModel) -> None:
        for _ in range(duration_ms // STEP_MS):
            self.now_ms += STEP_MS
            before = [end.is_up for end in self.ends]
            for to, hears, asks, answers, pause_ms in self._in_flight:
                self.ends[to].heard(self.now_ms, hears_us=hears, asks=asks, answers=answers, pause_ms=pause_ms)
            self._in_flight.clear()
            for number, end in enumerate(self.ends):
                end.tick(self.now_ms)
                if end.is_due(self.now_ms):
                    if not is_lost(number, self.now_ms):
                        self._in_flight.append((1 - number, end.hears, end.asks, end.answers, end.pause_ms))
                    end.sent(self.now_ms)
                    self.sent[number] += 1
                if end.is_up != before[number]:
                    self.changes.append((self.now_ms, number, end.is_up))


def no_loss(_: int, __: int) -> bool:
    return False


def total_loss(_: int, __: int) -> bool:
    return True


def test_new_path_comes_up_at_both_ends_within_a_second() -> None:
    path = ProbedPath()
    path.run(1_000, no_loss)
    assert [end.is_up for end in path.ends] == [True, True]
    assert len(path.changes) == 2


@pytest.mark.parametrize("blocked_end", [0, 1, None])
def test_both_ends_detect_failure_within_three_seconds_and_recovery_within_five(blocked_end: int | None) -> None:
    path = ProbedPath()
    path.run(10_000, no_loss)
    path.run(3_000, total_loss if blocked_end is None else lambda sender, _: sender == 1 - blocked_end)
    assert [end.is_up for end in path.ends] == [False, False]
    path.run(27_000, total_loss if blocked_end is None else lambda sender, _: sender == 1 - blocked_end)
    path.run(60_000 if blocked_end is None else 0, total_loss)
    path.run(5_000, no_loss)
    assert [end.is_up for end in path.ends] == [True, True]


@pytest.mark.parametrize("seed", range(3))
def test_path_does_not_flap_at_thirty_percent_loss(seed: int) -> None:
    rng = random.Random(seed)
    path = ProbedPath()
    path.run(20_000, no_loss)
    path.changes.clear()
    path.run(100_000 * STEP_MS, lambda _, __: rng.random() < 0.3)
    assert path.changes == []


@pytest.mark.parametrize("seed", range(5))
def test_a_transport_recovers_within_five_seconds_at_thirty_percent_loss(seed: int) -> None:
    rng = random.Random(seed)
    path = ProbedPath()
    path.run(10_000, no_loss)
    path.run(20_000, total_loss)
    path.changes.clear()
    path.run(5_000, lambda _, __: rng.random() < 0.3)
    assert [end.is_up for end in path.ends] == [True, True]
    assert len(path.changes) == 2


def test_path_that_works_only_for_a_second_at_a_time_stays_down() -> None:
    path = ProbedPath()
    path.run(10_000, no_loss)
    path.run(10_000, total_loss)
    path.changes.clear()
    for _ in range(50):
        path.run(1_000, no_loss)
        path.run(4_000, total_loss)
    assert path.changes == []


def idle_path(pace: Pace) -> ProbedPath:
    """Return both ends of an idle path."""
    path = ProbedPath()
    path.run(10_000, no_loss)
    for end in path.ends:
        end.set_pace(pace, path.now_ms)
    path.run(10_000, no_loss)
    path.sent = [0, 0]
    path.changes.clear()
    return path


@pytest.mark.parametrize(("pace", "probes_max"), [(RESTING, 13), (STANDBY, 7)])
def test_idle_or_standby_path_is_probed_at_a_low_rate(pace: Pace, probes_max: int) -> None:
    path = idle_path(pace)
    path.run(60_000, no_loss)
    assert max(path.sent) <= probes_max
    assert path.changes == []


def test_idle_path_goes_down_soon_after_a_missed_probe() -> None:
    path = idle_path(RESTING)
    path.run(2_500, total_loss)
    assert [end.is_up for end in path.ends] == [True, True]
    path.run(6_000, total_loss)
    assert [end.is_up for end in path.ends] == [False, False]


@pytest.mark.parametrize("pace", [RESTING, STANDBY])
@pytest.mark.parametrize("users", [(0,), (1,), (0, 1)])
def test_dead_idle_path_is_detected_within_three_seconds_of_first_use(users: tuple[int, ...], pace: Pace) -> None:
    path = idle_path(pace)
    path.run(1_000, total_loss)
    for user in users:
        path.ends[user].set_pace(WATCHED, path.now_ms)
    path.run(3_000, total_loss)
    assert [path.ends[user].is_up for user in users] == [False] * len(users)


@pytest.mark.parametrize("blocked_end", [0, 1, None])
def test_path_watched_by_only_one_end_gets_replies_and_fast_failure_detection(blocked_end: int | None) -> None:
    path = idle_path(RESTING)
    path.ends[0].set_pace(WATCHED, path.now_ms)
    path.run(60_000, no_loss)
    assert path.changes == []
    assert all(230 <= sent <= 250 for sent in path.sent), "each probe is answered"
    path.run(3_000, total_loss if blocked_end is None else lambda sender, _: sender == 1 - blocked_end)
    assert not path.ends[0].is_up


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("watching", [(), (0,)])
def test_idle_path_does_not_flap_at_thirty_percent_loss(seed: int, watching: tuple[int, ...]) -> None:
    rng = random.Random(seed)
    path = idle_path(RESTING)
    for number in watching:
        path.ends[number].set_pace(WATCHED, path.now_ms)
    path.run(100_000 * STEP_MS, lambda _, __: rng.random() < 0.3)
    assert path.changes == []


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
        end.record_traffic(now_ms)
        end.tick(now_ms)
    assert not end.hears
    for now_ms in (5_000, 5_100):
        end.heard(now_ms, hears_us=True, asks=False)
    for now_ms in range(5_100, 15_000, 100):
        end.record_traffic(now_ms)
        end.tick(now_ms)
    assert end.is_up


def test_end_that_misses_probes_requests_replies_at_twice_the_rate() -> None:
    path = ProbedPath()
    path.run(10_000, no_loss)
    path.sent = [0, 0]
    path.run(2_000, lambda sender, _: sender == 1)
    assert path.ends[0].asks
    assert not path.ends[1].asks
    assert min(path.sent) >= 3 + 9, "both the requesting and the replying end send faster"
    path.run(500, no_loss)
    assert not path.ends[0].asks
