"""Tests the parser for times that users pass to commands such as `weave at`."""

import random
from datetime import UTC, datetime

import pytest

from adapters.agent.http.time_parser import moment

NOW = datetime(2026, 11, 25, 15, 30, 20, 500_000, tzinfo=UTC)
NOW_MS = int(NOW.timestamp() * 1000)


@pytest.mark.parametrize(
    ("text", "expected_iso"),
    [
        ("-5m", "2026-11-25T15:25:20.500"),
        ("5m ago", "2026-11-25T15:25:20.500"),
        ("-1h30m", "2026-11-25T14:00:20.500"),
        ("2d ago", "2026-11-23T15:30:20.500"),
        ("-0s", "2026-11-25T15:30:20.500"),
        ("10:15", "2026-11-25T10:15:00.999"),
        ("9:15:30", "2026-11-25T09:15:30.999"),
        ("2026-11-25T10:15:00Z", "2026-11-25T10:15:00.999"),
        ("2026-11-25 10:15:00", "2026-11-25T10:15:00.999"),
        ("2026-11-25T10:15:00.250Z", "2026-11-25T10:15:00.250"),
        ("2026-11-25T10:15:00+02:00", "2026-11-25T08:15:00.999"),
        ("2026-11-24", "2026-11-24T00:00:00.999"),
        ("1764000000", "2025-11-24T16:00:00.999"),
        ("1764000000.25", "2025-11-24T16:00:00.250"),
        ("1764000000.2500001", "2025-11-24T16:00:00.250"),
        ("15:30:20", "2026-11-25T15:30:20.500"),
    ],
)
def test_relative_absolute_and_unix_times_are_parsed(text: str, expected_iso: str) -> None:
    expected = datetime.fromisoformat(expected_iso).replace(tzinfo=UTC)
    assert datetime.fromtimestamp(moment(text, NOW_MS) / 1000, UTC) == expected


@pytest.mark.parametrize("text", ["15:31", "2099-01-01", "2026-11-25T15:30:22Z", "9999999999"])
def test_future_time_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="is in the future"):
        moment(text, NOW_MS)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "now",
        "24:00",
        "10:60",
        "5",
        "m",
        "-5",
        "5m",
        "-999999d",
        "2026-13-01",
        "2026-02-30T10:00",
        "1" * 400,
        "٣:15",
    ],
)
def test_invalid_time_is_rejected_with_the_accepted_formats(text: str) -> None:
    with pytest.raises(ValueError, match="expected 2026-11-25T10:15:00Z"):
        moment(text, NOW_MS)


def test_random_input_parses_to_a_past_time_or_raises_value_error() -> None:
    rng = random.Random(3)
    for _ in range(3_000):
        text = "".join(rng.choices("0123456789-:.TZ+ smhdago\0é", k=rng.randrange(14)))
        try:
            assert 0 <= moment(text, NOW_MS) <= NOW_MS
        except ValueError as error:
            assert "time" in str(error) or "future" in str(error)  # noqa: PT017
