"""Tests the parser for the targets of a service."""

import pytest

from core.services.target import target_of


@pytest.mark.parametrize(
    ("text", "printed", "is_address"),
    [
        ("web", "web:80", False),
        ("db.example.com.:65535", "db.example.com.:65535", False),
        ("192.0.2.7:1", "192.0.2.7:1", True),
        ("[fd00::7]", "[fd00::7]:80", True),
    ],
)
def test_target_is_parsed_with_the_default_port(text: str, printed: str, is_address: bool) -> None:
    target = target_of(text, 80)
    assert (str(target), target.address is not None) == (printed, is_address)


@pytest.mark.parametrize(
    "text", ["", "web", ":80", "web:0", "web:65536", "web:http", "fd00::7:80", "[web]:80", "-web:80", "a b:80"]
)
def test_invalid_target_is_rejected_with_an_example(text: str) -> None:
    with pytest.raises(ValueError, match="is not a valid service target: use HOST:PORT"):
        target_of(text)
