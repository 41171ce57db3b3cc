"""Tests the hold time between route computations."""

import pytest

from core.mesh.routing.topology_throttle import Throttle


def holds_of_a_burst(throttle: Throttle, peers: int) -> list[int]:
    holds: list[int] = []
    for _ in range(6):
        throttle.ran(sum(holds), hold_min_ms=100, peers=peers)
        holds.append(throttle.hold_ms)
    return holds


@pytest.mark.parametrize(
    ("peers", "holds"),
    [(3, [100] * 6), (20, [100, 200, 300, 300, 300, 300]), (1_000, [100, 200, 400, 800, 1_500, 1_500])],
)
def test_hold_time_doubles_up_to_a_limit_that_grows_with_the_network(peers: int, holds: list[int]) -> None:
    assert holds_of_a_burst(Throttle(), peers) == holds


@pytest.mark.parametrize(("pause_ms", "hold_ms"), [(299, 300), (300, 100)])
def test_pause_as_long_as_the_limit_resets_the_hold_time(pause_ms: int, hold_ms: int) -> None:
    throttle = Throttle()
    end_ms = sum(holds_of_a_burst(throttle, 20))
    throttle.ran(end_ms + pause_ms, hold_min_ms=100, peers=20)
    assert throttle.hold_ms == hold_ms
