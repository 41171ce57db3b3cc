"""Tests simulated clocks: offset, drift and steps, and that the monotonic clock never goes backwards."""

import random

from sim.world.clocks import DRIFT_MAX_PPM, SKEW_MAX_US, Clock

HOUR_US = 3_600_000_000


def test_random_clocks_have_distinct_and_bounded_drift_and_skew() -> None:
    clocks = [Clock.drawn(random.Random(seed)) for seed in range(50)]
    assert len({(clock.drift_ppm, clock.skew_us) for clock in clocks}) == 50
    assert all(abs(clock.drift_ppm) <= DRIFT_MAX_PPM and abs(clock.skew_us) <= SKEW_MAX_US for clock in clocks)


def test_drift_scales_the_monotonic_clock() -> None:
    assert Clock(50_000, 0).at(HOUR_US).mono_ms == 3_600_000 * 105 // 100
    assert Clock(-50_000, 0).at(HOUR_US).mono_ms == 3_600_000 * 95 // 100


def test_clock_step_moves_only_the_wall_clock() -> None:
    clock = Clock(0, 0)
    before = clock.at(HOUR_US)
    clock.step(-10 * 365 * 24 * HOUR_US)
    after = clock.at(HOUR_US)
    assert after.mono_ms == before.mono_ms
    assert after.wall_ms == before.wall_ms - 10 * 365 * 24 * 3_600_000


def test_changing_the_drift_does_not_make_the_clock_jump() -> None:
    clock = Clock(200, 0)
    readings = []
    for hour, ppm in enumerate((50_000, -50_000, 0, 1), 1):
        readings.append(clock.at(hour * HOUR_US).mono_ms)
        clock.drift(hour * HOUR_US, ppm)
        readings.append(clock.at(hour * HOUR_US).mono_ms)
    assert readings[0::2] == readings[1::2]
    assert [after - before for before, after in zip(readings[1::2], readings[2::2], strict=False)] == [
        3_600_000 * 105 // 100,
        3_600_000 * 95 // 100,
        3_600_000,
    ]


def test_timer_is_due_exactly_when_the_drifting_clock_reaches_its_deadline() -> None:
    entropy = random.Random(3)
    for _ in range(500):
        clock = Clock(entropy.randint(-50_000, 50_000), 0)
        now_us = entropy.randint(0, HOUR_US)
        clock.drift(now_us, entropy.randint(-50_000, 50_000))
        due_ms = clock.at(now_us).mono_ms + entropy.randint(-1_000, 100_000)
        at_us = clock.when(due_ms, now_us)
        assert at_us >= now_us
        assert clock.at(at_us).mono_ms >= due_ms
        assert at_us == now_us or clock.at(at_us - 1).mono_ms < due_ms


def test_reboot_resets_the_monotonic_clock_to_zero() -> None:
    clock = Clock(100, 0)
    clock.drift(HOUR_US, 5_000)
    clock.reboot(2 * HOUR_US)
    assert clock.at(2 * HOUR_US).mono_ms == 0
