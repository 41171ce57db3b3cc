"""Tests that the table of recovery methods is complete."""

from core.facts.recovery import RULES, Recovery
from core.facts.types import KINDS


def test_every_fact_type_has_a_row() -> None:
    assert [name for name, kind in KINDS.items() if kind not in RULES] == [], "add a row to core/facts/recovery.py"


def test_exactly_the_types_that_come_back_from_peers_have_a_key_prefix() -> None:
    for kind, rule in RULES.items():
        assert bool(rule.key_prefix) == bool(rule.recovery & (Recovery.ADOPTED | Recovery.BY_ALLOCATOR)), kind


def test_a_dropped_type_says_what_is_lost() -> None:
    assert [kind for kind, rule in RULES.items() if Recovery.DROPPED in rule.recovery and not rule.loss] == []
