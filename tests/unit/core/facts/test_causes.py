"""Tests the conversion between typed reasons, such as why an address was allocated, and their stored text form."""

from __future__ import annotations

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
def test_a_stored_text_is_a_reason_and_the_reason_is_stored_as_that_text(text: str, reason: Reason) -> None:
    assert reason_of(text) == reason
    assert reason.stored == text


@given(st.lists(st.sampled_from(["attach", "ended", "adopted", "x", "", " "])).map(", ".join) | st.text())
def test_any_text_of_a_peer_is_a_reason_that_is_stored_unchanged(text: str) -> None:
    reason = reason_of(text)
    assert reason_of(reason.stored) == reason


def test_a_mark_is_not_set_twice_in_a_row_and_is_removed_at_once() -> None:
    reason = Reason(Cause.CLAIM).marked(Mark.ENDED).marked(Mark.ENDED).marked(Mark.ADOPTED)
    assert reason.stored == "claim, ended, adopted"
    assert reason.marked(Mark.ENDED).without(Mark.ENDED).stored == "claim, adopted"


def test_the_reason_of_a_claim_names_the_removed_peer_as_in_0_1_0() -> None:
    reason = taken_over("7e:00:00:00:00:01", "7e:00:00:00:00:02")
    assert reason == "taken over by 7e:00:00:00:00:01 from 7e:00:00:00:00:02 (rmpeer)"
    assert removed_owner(reason) == "7e:00:00:00:00:02"
    for other in (SEED, "", "given by a to b on its request", "taken over by a", "taken over by a from b"):
        assert removed_owner(other) == ""
