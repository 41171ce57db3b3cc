"""Tests parsing of `HOST:PORT` addresses."""

import pytest

from core.types import HostPort, host_port_of


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("h1", HostPort("h1", 7)),
        ("h1:99", HostPort("h1", 99)),
        ("10.0.0.1:99", HostPort("10.0.0.1", 99)),
        ("fd00::1", HostPort("fd00::1", 7)),
        ("[fd00::1]", HostPort("fd00::1", 7)),
        ("[FD00:0::1]:99", HostPort("fd00::1", 99)),
        ("fe80::1%eth0", HostPort("fe80::1%eth0", 7)),
        ("[fe80::1%eth0]:99", HostPort("fe80::1%eth0", 99)),
        ("::ffff:10.0.0.1", HostPort("10.0.0.1", 7)),
        ("[::ffff:10.0.0.1]:99", HostPort("10.0.0.1", 99)),
    ],
)
def test_valid_host_port_is_parsed_and_survives_a_round_trip(text: str, expected: HostPort) -> None:
    assert host_port_of(text, 7) == expected
    assert host_port_of(str(expected)) == expected


@pytest.mark.parametrize(
    "text",
    ["", ":99", "h1:", "h1:x", "h1:0", "h1:65536", "h1:1:2", "[h1]", "[10.0.0.1]:99", "[fd00::1", "[fd00::1]9", "[]:1"],
)
def test_malformed_host_port_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="invalid peer name"):
        host_port_of(text)
