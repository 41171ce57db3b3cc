"""Tests that clients can tell why an address request is pending from the status report."""

import pytest

from core.ipam.allocation.pending_reasons import Obstacle, obstacle_of


@pytest.mark.parametrize("obstacle", Obstacle)
def test_obstacle_code_is_used(obstacle: Obstacle) -> None:
    assert obstacle_of(obstacle.value) is obstacle


def test_unknown_obstacle_code_is_treated_as_no_obstacle() -> None:
    assert obstacle_of("eclipsed") is Obstacle.NONE
