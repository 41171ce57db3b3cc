"""Tests the messages for the errors that real parsers raise."""

import json

import pytest

from core.formats.parse_errors import parse_error_text


@pytest.mark.parametrize(
    ("document", "message"),
    [
        pytest.param("[" * 100_000, "it is nested too deeply", id="nesting"),
        pytest.param("9" * 5_000, "a number in it has too many digits", id="digits"),
        pytest.param("[1 2]", "Expecting ',' delimiter: line 1 column 4 (char 3)", id="syntax"),
    ],
)
def test_only_the_limits_of_the_interpreter_are_reworded(document: str, message: str) -> None:
    with pytest.raises((ValueError, RecursionError)) as raised:
        json.loads(document)
    assert parse_error_text(raised.value) == message
