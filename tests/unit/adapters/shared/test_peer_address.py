"""Tests the parsing and the lookup of peer addresses."""

import socket
import threading

import pytest

from adapters.shared import peer_address
from adapters.shared.peer_address import Lookup, parse_target, start_lookups


def test_target_port_defaults_to_6783_or_the_local_port() -> None:
    assert parse_target("host") == ("host", 6783)
    assert parse_target("host", 7000) == ("host", 7000), "the default port is our own"
    assert parse_target("10.0.0.1:99") == ("10.0.0.1", 99)


def test_unresolvable_peers_are_reported_with_the_dns_error(monkeypatch: pytest.MonkeyPatch) -> None:
    lookups: list[tuple[str, int]] = []

    def resolve(host: str, port: int, **_: object) -> list[object]:
        lookups.append((host, port))
        if host == "host9":
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("10.0.0.2", port))]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    problems = start_lookups(("host1", "host9", "10.0.0.2:7000"))()
    assert sorted(lookups) == [("10.0.0.2", 7000), ("host1", 6783), ("host9", 6783)]
    assert [problems[peer] for peer in ("host1", "host9")] == [
        Lookup(("10.0.0.2",)),
        Lookup(error="Name or service not known"),
    ]


def test_peer_lookup_times_out_if_the_resolver_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    release = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: release.wait(60) and [])
    monkeypatch.setattr(peer_address, "LOOKUP_TIMEOUT_S", 0.0)
    try:
        assert start_lookups(("host1",))() == {"host1": Lookup(error="the DNS lookup timed out")}
    finally:
        release.set()
