"""Tests how `weave launch` looks up its peers, to warn about those that cannot be resolved."""

from __future__ import annotations

import socket
import threading

import pytest

from adapters.shared import peer_address as target


def test_unresolvable_peers_are_reported_with_the_dns_error(monkeypatch: pytest.MonkeyPatch) -> None:
    lookups: list[tuple[str, int]] = []

    def resolve(host: str, port: int, **_: object) -> list[object]:
        lookups.append((host, port))
        if host == "host9":
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return []

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    problems = target.start_lookups(("host1", "host9", "10.0.0.2:7000"))()
    assert sorted(lookups) == [("10.0.0.2", 7000), ("host1", 6783), ("host9", 6783)]
    assert problems == {"host9": "Name or service not known"}


def test_peer_lookup_times_out_if_the_resolver_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    release = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: release.wait(60))
    monkeypatch.setattr(target, "LOOKUP_TIMEOUT_S", 0.0)
    try:
        assert target.start_lookups(("host1",))() == {"host1": "the DNS lookup timed out"}
    finally:
        release.set()
