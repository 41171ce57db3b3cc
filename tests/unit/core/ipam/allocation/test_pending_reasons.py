"""Tests that clients can tell why an address request is pending from the status report of any agent version."""

from __future__ import annotations

import pytest

from core.ipam.allocation.pending_reasons import RANGE_FULL_HINT, Obstacle, obstacle_of


@pytest.mark.parametrize("obstacle", Obstacle)
def test_obstacle_code_is_used_regardless_of_the_message_text(obstacle: Obstacle) -> None:
    assert obstacle_of(obstacle.value, "any words") is obstacle


def test_obstacle_is_inferred_from_the_message_text_of_0_1_0() -> None:
    assert (
        obstacle_of(None, f"no free address in 10.2.0.0/30: 1 other owner, none has any: {RANGE_FULL_HINT}")
        is Obstacle.FULL
    )
    assert obstacle_of(None, "h7 was asked for some") is Obstacle.NONE


def test_unknown_obstacle_code_is_treated_as_no_obstacle() -> None:
    assert obstacle_of("eclipsed", RANGE_FULL_HINT) is Obstacle.NONE


def test_range_full_hint_matches_the_text_that_the_0_1_0_proxy_expects() -> None:
    assert RANGE_FULL_HINT == "free some or use another subnet"
