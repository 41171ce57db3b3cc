"""Tests the rate limit on failed password attempts from one address."""

from adapters.agent.mesh.authenticator import ADDRESSES_MAX, BURST, INTERVAL_S, NETWORK_INTERVAL_S, AttemptLimiter


class Clock:
    now = 0.0

    def __call__(self) -> float:
        return self.now


def test_failed_attempts_are_limited_to_a_burst_and_then_a_fixed_rate() -> None:
    clock = Clock()
    limiter = AttemptLimiter(clock)
    assert [limiter.charge("a") for _ in range(BURST + 2)] == [True] * BURST + [False] * 2
    allowed = 0
    for _ in range(1000):
        clock.now += 1.0
        allowed += limiter.charge("a")
    assert allowed == 1000 / INTERVAL_S


def test_throttling_one_address_does_not_affect_others() -> None:
    limiter = AttemptLimiter(Clock())
    while limiter.charge("a"):
        pass
    assert limiter.charge("b")


def test_ipv6_addresses_in_one_prefix_share_a_rate_limit() -> None:
    clock = Clock()
    limiter = AttemptLimiter(clock)
    assert [limiter.charge("fd00::1") for _ in range(BURST + 1)] == [True] * BURST + [False], "one address alone"
    guesses = sum(limiter.charge(f"fd00::2:{number:x}") for number in range(1_000))
    assert guesses == BURST * INTERVAL_S / NETWORK_INTERVAL_S - BURST
    clock.now += 1.0
    assert [limiter.charge(f"fd00::3:{number}") for number in range(2)] == [True, False]
    assert limiter.charge("fd00:0:0:1::1"), "another network"


def test_a_success_over_ipv6_is_refunded_to_the_network_too() -> None:
    limiter = AttemptLimiter(Clock())
    for number in range(100):
        assert limiter.charge(f"fe80::{number:x}%2")
        limiter.refund(f"fe80::{number:x}%2")
    assert len(limiter) == 0


def test_successful_attempts_are_never_throttled() -> None:
    limiter = AttemptLimiter(Clock())
    for _ in range(100):
        assert limiter.charge("a")
        limiter.refund("a")
    assert len(limiter) == 0


def test_concurrent_attempts_count_against_the_burst_until_refunded() -> None:
    limiter = AttemptLimiter(Clock())
    assert sum(limiter.charge("a") for _ in range(100)) == BURST
    limiter.refund("a")
    assert limiter.charge("a")
    assert not limiter.charge("a")


def test_full_burst_is_restored_after_an_idle_period() -> None:
    clock = Clock()
    limiter = AttemptLimiter(clock)
    while limiter.charge("a"):
        pass
    clock.now += BURST * INTERVAL_S
    assert sum(limiter.charge("a") for _ in range(100)) == BURST


def test_limiter_table_is_bounded_and_keeps_the_worst_offender() -> None:
    limiter = AttemptLimiter(Clock())
    while limiter.charge("worst"):
        pass
    for index in range(3 * ADDRESSES_MAX):
        limiter.charge(f"address-{index}")
        assert len(limiter) <= ADDRESSES_MAX
    assert not limiter.charge("worst")
    limiter.refund("address-0")
