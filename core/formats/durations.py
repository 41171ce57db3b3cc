"""Parses durations as Go writes them, such as `500ms`, `1.5s` or `1h30m`, and with `d` for days."""

import re
from fractions import Fraction

UNITS_MS = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
PART = rf"([0-9]{{1,9}}(?:\.[0-9]{{1,3}})?)({'|'.join(UNITS_MS)})"


def duration_ms(text: str) -> int | None:
    """Return a duration in whole milliseconds; None if the text is not one."""
    if not re.fullmatch(f"(?:{PART})+", text):
        return None
    return int(sum(Fraction(number) * UNITS_MS[unit] for number, unit in re.findall(PART, text)))
