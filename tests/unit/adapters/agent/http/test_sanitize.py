"""Tests that text from other hosts can neither add lines nor control the terminal."""

import pytest

from adapters.agent.http.sanitize import lines_of, plain


@pytest.mark.parametrize("char", ["\n", "\r", "\t", "\x1b", "\x9b", "\u2028", "\u202e", "\udc80"], ids=ascii)
def test_unprintable_character_is_replaced(char: str) -> None:
    assert lines_of([f"a{char}b", "c"]) == "a?b\nc\n"


def test_letters_of_any_script_are_kept_next_to_a_control_character() -> None:
    assert plain("Zürich 東京\x07") == "Zürich 東京?"
