"""The limit on wrong passwords from one address."""

from __future__ import annotations

from adapters.agent.mesh.authenticator import ADDRESSES_MAX, BURST, INTERVAL_S, NETWORK_INTERVAL_S, AttemptLimiter


class Clock:
    now = 0.0

    def __call__(self) -> float:
        return self.now


def test_some_failures_in_a_row_and_then_one_every_now_and_then() -> None:
    clock = Clock()
    admission = AttemptLimiter(clock)
    assert [admission.charge("a") for _ in range(BURST + 2)] == [True] * BURST + [False] * 2
    allowed = 0
    for _ in range(1000):
        clock.now += 1.0
        allowed += admission.charge("a")
    assert allowed == 1000 / INTERVAL_S


def test_other_addresses_are_not_affected() -> None:
    admission = AttemptLimiter(Clock())
    while admission.charge("a"):
        pass
    assert admission.charge("b")


def test_many_ipv6_addresses_of_one_network_gain_little() -> None:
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


def test_what_went_well_costs_nothing_however_often() -> None:
    admission = AttemptLimiter(Clock())
    for _ in range(100):
        assert admission.charge("a")
        admission.refund("a")
    assert len(admission) == 0


def test_attempts_at_once_count_as_those_in_turn() -> None:
    admission = AttemptLimiter(Clock())
    assert sum(admission.charge("a") for _ in range(100)) == BURST
    admission.refund("a")
    assert admission.charge("a")
    assert not admission.charge("a")


def test_an_address_is_forgiven_in_the_end() -> None:
    clock = Clock()
    admission = AttemptLimiter(clock)
    while admission.charge("a"):
        pass
    clock.now += BURST * INTERVAL_S
    assert sum(admission.charge("a") for _ in range(100)) == BURST


def test_many_addresses_do_not_fill_the_memory_nor_free_the_worst() -> None:
    admission = AttemptLimiter(Clock())
    while admission.charge("worst"):
        pass
    for index in range(3 * ADDRESSES_MAX):
        admission.charge(f"address-{index}")
        assert len(admission) <= ADDRESSES_MAX
    assert not admission.charge("worst")
    admission.refund("address-0")
