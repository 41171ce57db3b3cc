"""Tests the parser for the whole numbers that users type."""

import pytest

from core.formats.numbers import whole_number


@pytest.mark.parametrize(("text", "value"), [("0", None), ("1", 1), ("0080", 80), ("65535", 65535), ("65536", None)])
def test_limits_are_inclusive(text: str, value: int | None) -> None:
    assert whole_number(text, 1, 65535) == value


@pytest.mark.parametrize(
    "text", ["", "+1", "-1", " 1", "1\n", "1_0", "1.0", "²", "٣", pytest.param("9" * 5_000, id="long")]
)
def test_anything_but_a_few_ascii_digits_is_rejected(text: str) -> None:
    assert whole_number(text, -100, 100) is None
