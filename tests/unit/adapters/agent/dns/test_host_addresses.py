"""Tests on which of the host's addresses the DNS server listens."""

from ipaddress import ip_address
from types import SimpleNamespace
from typing import Any

import pytest

from adapters.agent.dns.host_addresses import has_other_server, host_addresses
from adapters.shared.options.dns import ServerOptions
from adapters.shared.sock_diag import ListeningSocket


@pytest.mark.parametrize(
    ("configured", "docker", "expected"),
    [
        ("", ("fd01::1", "172.17.0.1"), ("172.17.0.1",)),
        ("", ("fd01::1",), ("10.32.0.1", "fd00::1")),
        ("192.0.2.1", ("172.17.0.1",), ("192.0.2.1",)),
        ("0.0.0.0", ("172.17.0.1", "10.32.0.1"), ("172.17.0.1", "10.32.0.1")),
        ("::", ("172.17.0.1",), ("fd00::1",)),
    ],
)
def test_configured_address_precedes_dockers_bridge_and_that_precedes_ours(
    configured: str, docker: tuple[str, ...], expected: tuple[str, ...]
) -> None:
    ours = ("10.32.0.1", "fd00::1")
    addresses: Any = SimpleNamespace(read={"docker0": docker, "weave": ours, None: (*docker, *ours)}.get)
    assert host_addresses(ServerOptions(host=configured), addresses) == expected


@pytest.mark.parametrize(
    ("host", "bound", "port", "inode", "expected"),
    [
        ("172.17.0.1", "172.17.0.1", 53, 1, True),
        ("172.17.0.1", "::", 53, 1, True),
        ("fd00::1", "0.0.0.0", 53, 1, False),
        ("172.17.0.1", "127.0.0.53", 53, 1, False),
        ("172.17.0.1", "0.0.0.0", 5353, 1, False),
        ("172.17.0.1", "172.17.0.1", 53, 7, False),
    ],
)
def test_other_server_is_a_foreign_socket_that_would_receive_our_queries(
    monkeypatch: pytest.MonkeyPatch, host: str, bound: str, port: int, inode: int, expected: bool
) -> None:
    sockets = [ListeningSocket(ip_address(bound), port, inode)]
    monkeypatch.setattr(
        "adapters.agent.dns.host_addresses.listening_sockets",
        lambda _, ports: [sock for sock in sockets if sock.port in ports],
    )
    assert has_other_server(host, own_inodes=(7,)) == expected
