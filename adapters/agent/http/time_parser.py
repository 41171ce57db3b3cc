"""Parses time arguments: `2026-11-25T10:15:00Z`, `10:15[:30]` (today), `-5m`, `5m ago`, or Unix time in seconds.

A time without a zone is UTC, like all times that weave prints.
"""

import re
from datetime import UTC, datetime

from core.formats.durations import duration_ms

WALL_MAX_MS = 253_402_300_799_999
"""The end of the year 9999."""
_AGO = re.compile(r"-(\S+)|(\S+)\s+ago")
_TODAY = re.compile(r"([01]?\d|2[0-3]):([0-5]\d)(?::([0-5]\d))?")
FORMS = "expected 2026-11-25T10:15:00Z, 10:15 or 10:15:30 (today, UTC), -5m, '5m ago', or seconds since 1970"


def moment(text: str, now_ms: int) -> int:
    """Parse a time into Unix milliseconds. Raises: ValueError with a message for users.

    A time without a fraction means the last millisecond of that second, so that 10:15:30 includes the whole second.
    """
    wall_ms = _read(text.strip(), now_ms)
    if wall_ms is None or not 0 <= wall_ms <= WALL_MAX_MS:
        raise ValueError(f"invalid time {text[:60]!r}: {FORMS}")
    if wall_ms > now_ms + 999:
        raise ValueError(f"{text[:60]} is in the future")
    return min(wall_ms, now_ms)


def _read(text: str, now_ms: int) -> int | None:
    if not text.isascii():
        # Python would accept non-ASCII digits.
        return None
    ago = _AGO.fullmatch(text)
    if ago is not None:
        span_ms = duration_ms(ago[1] or ago[2])
        return None if span_ms is None else now_ms - span_ms
    today = _TODAY.fullmatch(text)
    if today is not None:
        hours, minutes, seconds = (int(part or 0) for part in today.groups())
        return now_ms - now_ms % 86_400_000 + (hours * 3_600 + minutes * 60 + seconds) * 1000 + 999
    if re.fullmatch(r"\d{9,11}(\.\d{1,9})?", text):
        return int(float(text) * 1000) + (0 if "." in text else 999)
    if not re.match(r"\d{4}-\d\d-\d\d", text):
        return None
    try:
        parsed = datetime.fromisoformat(text)
    except ValueError:
        return None
    if parsed.tzinfo is None:
        parsed = parsed.replace(tzinfo=UTC)
    return int(parsed.timestamp() * 1000) + (0 if parsed.microsecond else 999)
