"""Lists in messages."""

import pytest

from core.wording.lists import abridged, abridged_set, first_items


@pytest.mark.parametrize(
    ("items", "text"), [("", ""), ("a", "a"), ("ba", "b, a"), ("bac", "b, a and 1 more"), ("badc", "b, a and 2 more")]
)
def test_only_items_beyond_the_limit_are_counted(items: str, text: str) -> None:
    assert abridged(list(items), 2) == text


def test_a_message_can_choose_its_own_words() -> None:
    assert abridged(["a", "b", "c"], 2, separator=" or ", rest=" or {} more") == "a or b or 1 more"
    assert first_items(["a", "b", "c"], 1, "… {} more lines") == ["a", "… 2 more lines"]


def test_braces_in_an_item_stay_text() -> None:
    assert abridged(["{}", "{x}", "{0}"], 2) == "{}, {x} and 1 more"


def test_a_set_is_sorted_and_counts_each_name_once() -> None:
    assert abridged_set(2 * "lkjihgfedcba") == "a, b, c, d, e, f, g, h, i, j and 2 more"
