"""Tests the parsing and the lookup of peer addresses."""

from __future__ import annotations

import socket
import threading

import pytest

from adapters.shared import peer_address
from adapters.shared.peer_address import parse_target, start_lookups
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.support.waiting import eventually_equal


def test_target_port_defaults_to_6783_or_the_local_port() -> None:
    assert parse_target("host") == ("host", 6783)
    assert parse_target("host", 7000) == ("host", 7000), "the default port is our own"
    assert parse_target("10.0.0.1:99") == ("10.0.0.1", 99)


def test_lookups_report_each_failure_and_do_not_wait_for_a_hung_resolver(monkeypatch: pytest.MonkeyPatch) -> None:
    def resolve(host: str, *_: object, **__: object) -> None:
        if host == "unknown":
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        if host == "hung":
            is_done.wait(UNIT_TIMEOUT_S)

    is_done = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    monkeypatch.setattr(peer_address, "LOOKUP_TIMEOUT_S", 0)
    failures = start_lookups(["hung", "known:7000", "unknown"])
    eventually_equal(failures, {"hung": "the DNS lookup timed out", "unknown": "Name or service not known"})
    is_done.set()
