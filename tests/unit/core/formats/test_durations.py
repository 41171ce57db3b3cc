"""Tests the parser of durations, and that every option which takes one accepts the same spellings."""

import pytest

from adapters.agent.http.time_parser import moment
from adapters.command.launch.join_commands import _lifetime_ms
from adapters.shared.options.values import SettingsError, span_ms
from core.formats.durations import duration_ms

NOW_MS = 1_800_000_000_000


@pytest.mark.parametrize(
    ("text", "expected_ms"),
    [("1h", 3_600_000), ("1m30s", 90_000), ("500ms", 500), ("1.001s", 1_001), ("1m1ms", 60_001)],
)
def test_all_options_read_a_duration_alike(text: str, expected_ms: int) -> None:
    assert span_ms("--dns-fallback-timeout", text) == _lifetime_ms(text) == expected_ms
    assert moment(f"-{text}", NOW_MS) == moment(f"{text} ago", NOW_MS) == NOW_MS - expected_ms


@pytest.mark.parametrize("text", ["", "5", "s", "-5s", "5 s", "5S", "1w", "1.s", "5s\n", "\u0665s", "9" * 10 + "s"])
def test_other_texts_are_no_duration(text: str) -> None:
    assert duration_ms(text) is None


@pytest.mark.parametrize("text", ["0s", "0.5ms", "1h1ms", "1d"])
def test_timeout_outside_its_limits_is_refused(text: str) -> None:
    with pytest.raises(SettingsError, match="up to one hour"):
        span_ms("--dns-fallback-timeout", text)
