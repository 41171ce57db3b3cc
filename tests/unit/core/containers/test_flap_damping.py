"""Tests the hold-down of a container whose health check flaps."""

from core.containers.description import READY, STOPPED, UNHEALTHY
from core.containers.flap_damping import FORGET_MS, FREE_FAILURES, FlapDamping


def flap(damping: FlapDamping, now_ms: int = 0) -> int | None:
    """Report a failure and a recovery, and return the hold-down."""
    damping.report(UNHEALTHY, now_ms)
    assert damping.state == UNHEALTHY, "a failure is published at once"
    return damping.report(READY, now_ms)


def flapping() -> FlapDamping:
    damping = FlapDamping()
    damping.report(READY, 0)
    for _ in range(FREE_FAILURES + 1):
        flap(damping)
    return damping


def test_hold_down_starts_at_the_third_failure_and_doubles_up_to_a_limit() -> None:
    damping = FlapDamping()
    damping.report(READY, 0)
    assert [flap(damping) for _ in range(8)] == [None, None, 2_000, 4_000, 8_000, 16_000, 32_000, 32_000]


def test_recovery_is_published_when_the_hold_down_ends() -> None:
    damping = flapping()
    assert damping.report(READY, 1) is None
    assert damping.state == UNHEALTHY
    damping.hold_ended()
    assert damping.state == READY


def test_failures_are_forgotten_after_a_long_healthy_period_or_a_restart() -> None:
    assert flap(flapping(), FORGET_MS - 1) is not None
    assert flap(flapping(), FORGET_MS) is None
    restarted = flapping()
    restarted.report(STOPPED, 1)
    assert restarted.report(READY, 2) is None
