"""Tests the ping with which `weave doctor` tells a firewall from a host that is down."""

import socket
from types import SimpleNamespace

import pytest

from adapters.agent.doctor import ping
from adapters.agent.doctor.ping import HOSTS_MAX, answering
from tests.support.timeouts import UNIT_TIMEOUT_S


def test_loopback_addresses_reply_and_hosts_beyond_the_limit_are_not_pinged(monkeypatch: pytest.MonkeyPatch) -> None:
    try:
        socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP).close()
    except PermissionError:
        pytest.skip("a raw socket requires CAP_NET_RAW")
    monkeypatch.setattr(ping, "TIMEOUT_S", UNIT_TIMEOUT_S)
    hosts = ["127.0.0.1"] * (HOSTS_MAX + 1)
    assert answering(hosts) == hosts[:HOSTS_MAX]


def test_no_host_counts_as_up_without_the_privilege_to_ping(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise PermissionError

    monkeypatch.setattr(ping, "socket", SimpleNamespace(**{**vars(socket), "socket": refuse}))
    assert answering(["127.0.0.1"]) == []
