"""Tests the parsing and the lookup of peer addresses."""

from __future__ import annotations

from adapters.shared.peer_address import parse_target


def test_target_port_defaults_to_6783_or_the_local_port() -> None:
    assert parse_target("host") == ("host", 6783)
    assert parse_target("host", 7000) == ("host", 7000), "the default port is our own"
    assert parse_target("10.0.0.1:99") == ("10.0.0.1", 99)
