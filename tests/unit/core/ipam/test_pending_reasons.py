"""Tests that clients can tell why an address request is pending from the status report of any agent version."""

from __future__ import annotations

import pytest

from core.ipam.pending_reasons import RANGE_FULL_HINT, Obstacle, obstacle_of


@pytest.mark.parametrize("obstacle", Obstacle)
def test_a_report_tells_the_obstacle_in_whatever_words(obstacle: Obstacle) -> None:
    assert obstacle_of(obstacle.value, "any words") is obstacle


def test_the_report_of_0_1_0_has_only_words() -> None:
    assert (
        obstacle_of(None, f"no free address in 10.2.0.0/30: 1 other owner, none has any: {RANGE_FULL_HINT}")
        is Obstacle.FULL
    )
    assert obstacle_of(None, "h7 was asked for some") is Obstacle.NONE


def test_an_obstacle_that_only_later_versions_know_is_no_reason_to_give_up() -> None:
    assert obstacle_of("eclipsed", RANGE_FULL_HINT) is Obstacle.NONE


def test_the_hint_is_the_one_that_a_proxy_of_0_1_0_looks_for() -> None:
    assert RANGE_FULL_HINT == "free some or use another subnet"
