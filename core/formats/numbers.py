"""Parses the whole numbers that users type. `int` alone accepts more than digits, and raises for very long texts."""

DIGITS_MAX = 64
"""More than any valid number has, even with leading zeros."""


def whole_number(text: str, low: int, high: int) -> int | None:
    """Return the value of ASCII digits if it is from `low` to `high`, inclusive; otherwise None."""
    is_number = text.isascii() and text.isdigit() and len(text) <= DIGITS_MAX
    return int(text) if is_number and low <= int(text) <= high else None
