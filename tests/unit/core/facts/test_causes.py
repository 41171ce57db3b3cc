"""Tests the conversion between typed reasons, such as why an address was allocated, and their stored text form."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from core.facts.causes import SEED, Cause, Mark, Reason, reason_of, removed_owner, taken_over


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("attach", Reason(Cause.ATTACH)),
        ("attach, found in the kernel, ended", Reason(Cause.ATTACH, (Mark.FOUND, Mark.ENDED))),
        ("claim, ended, adopted", Reason(Cause.CLAIM, (Mark.ENDED, Mark.ADOPTED))),
        ("dns-add", Reason(Cause.DNS_ADD)),
        ("", Reason(Cause.OTHER)),
        ("moved from h3, ended", Reason(Cause.OTHER, (Mark.ENDED,), "moved from h3")),
        ("attach, at night", Reason(Cause.ATTACH, (), "at night")),
        ("ended", Reason(Cause.OTHER, (), "ended")),
    ],
)
def test_stored_text_and_typed_reason_convert_in_both_directions(text: str, reason: Reason) -> None:
    assert reason_of(text) == reason
    assert reason.stored == text


@given(st.lists(st.sampled_from(["attach", "ended", "adopted", "x", "", " "])).map(", ".join) | st.text())
def test_any_text_parses_to_a_reason_that_survives_a_round_trip(text: str) -> None:
    reason = reason_of(text)
    assert reason_of(reason.stored) == reason


def test_repeated_mark_is_stored_once_and_removal_deletes_all_occurrences() -> None:
    reason = Reason(Cause.CLAIM).marked(Mark.ENDED).marked(Mark.ENDED).marked(Mark.ADOPTED)
    assert reason.stored == "claim, ended, adopted"
    assert reason.marked(Mark.ENDED).without(Mark.ENDED).stored == "claim, adopted"


def test_takeover_reason_names_the_removed_peer_in_the_0_1_0_format() -> None:
    reason = taken_over("7e:00:00:00:00:01", "7e:00:00:00:00:02")
    assert reason == "taken over by 7e:00:00:00:00:01 from 7e:00:00:00:00:02 (rmpeer)"
    assert removed_owner(reason) == "7e:00:00:00:00:02"
    for other in (SEED, "", "given by a to b on its request", "taken over by a", "taken over by a from b"):
        assert removed_owner(other) == ""
