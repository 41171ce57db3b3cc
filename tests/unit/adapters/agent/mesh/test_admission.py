"""Tests the rate limit on failed password attempts from one address."""

from __future__ import annotations

from adapters.agent.mesh.authenticator import ADDRESSES_MAX, BURST, INTERVAL_S, NETWORK_INTERVAL_S, AttemptLimiter


class Clock:
    now = 0.0

    def __call__(self) -> float:
        return self.now


def test_failed_attempts_are_limited_to_a_burst_and_then_a_fixed_rate() -> None:
    clock = Clock()
    admission = AttemptLimiter(clock)
    assert [admission.charge("a") for _ in range(BURST + 2)] == [True] * BURST + [False] * 2
    allowed = 0
    for _ in range(1000):
        clock.now += 1.0
        allowed += admission.charge("a")
    assert allowed == 1000 / INTERVAL_S


def test_throttling_one_address_does_not_affect_others() -> None:
    admission = AttemptLimiter(Clock())
    while admission.charge("a"):
        pass
    assert admission.charge("b")


def test_ipv6_addresses_in_one_prefix_share_a_rate_limit() -> None:
    clock = Clock()
    admission = AttemptLimiter(clock)
    assert [admission.charge("fd00::1") for _ in range(BURST + 1)] == [True] * BURST + [False], "one address alone"
    guesses = sum(admission.charge(f"fd00::2:{number:x}") for number in range(1_000))
    assert guesses == BURST * INTERVAL_S / NETWORK_INTERVAL_S - BURST
    clock.now += 1.0
    assert [admission.charge(f"fd00::3:{number}") for number in range(2)] == [True, False]
    assert admission.charge("fd00:0:0:1::1"), "another network"


def test_a_success_over_ipv6_is_refunded_to_the_network_too() -> None:
    admission = AttemptLimiter(Clock())
    for number in range(100):
        assert admission.charge(f"fe80::{number:x}%2")
        admission.refund(f"fe80::{number:x}%2")
    assert len(admission) == 0


def test_successful_attempts_are_never_throttled() -> None:
    admission = AttemptLimiter(Clock())
    for _ in range(100):
        assert admission.charge("a")
        admission.refund("a")
    assert len(admission) == 0


def test_concurrent_attempts_count_against_the_burst_until_refunded() -> None:
    admission = AttemptLimiter(Clock())
    assert sum(admission.charge("a") for _ in range(100)) == BURST
    admission.refund("a")
    assert admission.charge("a")
    assert not admission.charge("a")


def test_full_burst_is_restored_after_an_idle_period() -> None:
    clock = Clock()
    admission = AttemptLimiter(clock)
    while admission.charge("a"):
        pass
    clock.now += BURST * INTERVAL_S
    assert sum(admission.charge("a") for _ in range(100)) == BURST


def test_limiter_table_is_bounded_and_keeps_the_worst_offender() -> None:
    admission = AttemptLimiter(Clock())
    while admission.charge("worst"):
        pass
    for index in range(3 * ADDRESSES_MAX):
        admission.charge(f"address-{index}")
        assert len(admission) <= ADDRESSES_MAX
    assert not admission.charge("worst")
    admission.refund("address-0")
