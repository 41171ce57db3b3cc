"""Tests the warning against removing a peer that has been unreachable only briefly."""

import pytest

from core.events import Started
from core.ipam.removal.unreachable_peers import RECENT_MS, Absences, removal_caveat
from core.types import Instant
from tests.unit.core.contexts import context_of, introduce, reach
from tests.unit.core.playbook import HIGH, LOW


@pytest.mark.parametrize(
    ("absent_ms", "span"),
    [(59_999, "less than a minute"), (60_000, "only 1 minute"), (RECENT_MS - 1, "only 59 minutes"), (RECENT_MS, "")],
)
def test_caveat_reports_how_long_ago_a_peer_was_lost_for_an_hour(absent_ms: int, span: str) -> None:
    context = context_of()
    introduce(context, LOW, HIGH)
    absences = Absences(context)
    for now_ms, reached in ((0, (LOW, HIGH)), (RECENT_MS, (HIGH,))):
        context.at = Instant(now_ms, 0)
        reach(context, *reached)
        absences.facts_changed()
    context.at = Instant(RECENT_MS + absent_ms, 0)
    caveat = f" (this host has seen n1 unreachable for {span}; do not remove a host that may come back)"
    assert removal_caveat(context, (LOW, HIGH)) == (caveat if span else "")


def test_peer_that_was_never_reached_counts_from_the_start_of_the_agent() -> None:
    context = context_of()
    context.at = Instant(RECENT_MS, 0)
    Absences(context).started(Started())
    context.at = Instant(RECENT_MS + 120_000, 0)
    assert "only 2 minutes" in removal_caveat(context, (LOW,))
