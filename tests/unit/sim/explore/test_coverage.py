"""Tests the coverage report of a simulation campaign: counts per seed, and the list of cases that never occurred."""

from core.coverage_marks import MARKS
from sim.actions import ACTIONS
from sim.explore.coverage import FORBIDDEN_MARKS, SCRIPTED, Tally
from tests.unit.sim.explore.results import bad, good


def test_tally_sums_results_and_counts_marks_once_per_seed() -> None:
    tally = Tally()
    for result in (good(1), good(2), bad(3)):
        tally.add(result)
    assert (tally.seeds, tally.failed, tally.virtual_ms, tally.cpu_ms) == (3, 1, 180_000, 300)
    assert tally.marks["gossip.asked-again"] == 3, "a mark counts once per seed"
    assert tally.outcomes == {"take": 15, "no take": 3}
    assert tally.speed == 600.0


def test_unreached_marks_and_unapplied_actions_are_listed() -> None:
    tally = Tally()
    tally.add(good(1))
    assert set(tally.unmarked) == MARKS - {"gossip.asked-again", *FORBIDDEN_MARKS}
    assert set(tally.undone) == set(ACTIONS) - {"cut", *SCRIPTED}
    text = "\n".join(tally.lines())
    assert f"Marks: 1 of {len(MARKS) - len(FORBIDDEN_MARKS)} reached\n  NEVER REACHED: " in text
    assert f"Actions: 1 of {len(ACTIONS) - len(SCRIPTED)} kinds applied\n  NEVER APPLIED: " in text


def test_full_coverage_lists_nothing_as_missing() -> None:
    tally = Tally()
    tally.marks.update(MARKS)
    tally.actions.update(tuple(ACTIONS))
    assert "NEVER" not in "\n".join(tally.lines())


def test_speed_of_an_empty_campaign_is_zero() -> None:
    assert Tally().speed == 0
