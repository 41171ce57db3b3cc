"""Where `make twin` begins, and how it sums up a run."""

from tests.plain_switch.__main__ import FIRST_SEEDS, summary
from tests.plain_switch.eras import STORIES_PER_ERA, era_of
from tests.plain_switch.steps import Setup


def test_a_run_begins_with_a_whole_era_of_the_default_settings() -> None:
    for first in (*FIRST_SEEDS[:5], FIRST_SEEDS[-1]):
        assert era_of(first).setup == era_of(first + STORIES_PER_ERA - 1).setup == Setup()


def test_an_unconfirmed_difference_does_not_count_as_passed() -> None:
    assert summary(9, [], []) == "all 9 stories passed"
    assert summary(9, [], ["4"]) == "1 differed once, but not on fresh hosts: seeds 4; 8 of 9 stories passed"
    assert summary(9, ["2"], []) == "FAILED: seeds 2; 8 of 9 stories passed"
