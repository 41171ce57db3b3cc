"""Tests the options `--record` and `--record-limit`."""

from pathlib import Path

from adapters.shared.options.recording import RecordingOptions
from adapters.shared.options.settings import parse

NAME = ("--name", "7e:21:4a:70:2f:45")


def test_recording_is_off_unless_enabled_by_option_or_environment() -> None:
    assert parse(NAME, {"WEAVE_RECORD": ""}).of(RecordingOptions) is None
    by_env = parse(NAME, {"WEAVE_RECORD": "/a"}).of(RecordingOptions)
    assert by_env == RecordingOptions(Path("/a"), 64 * 1024 * 1024)
    by_option = parse((*NAME, "--record", "/b", "--record-limit", "2"), {"WEAVE_RECORD": "/a"})
    assert by_option.of(RecordingOptions) == RecordingOptions(Path("/b"), 2 * 1024 * 1024)
