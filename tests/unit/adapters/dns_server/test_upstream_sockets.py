"""Forwarding over the one UDP socket that a relay has in its container."""

from __future__ import annotations

import select
import socket
from dataclasses import dataclass

import pytest
from dnslib import DNSRecord

from adapters.dns_server.upstream import Upstream
from adapters.dns_server.upstream_sockets import ContainerSockets
from tests.support.timeouts import UNIT_TIMEOUT_S


@dataclass
class Client:
    query: bytes
    response: bytes = b""
    is_tcp: bool = False
    address: str = "127.0.0.1"

    def reply(self, message: bytes) -> None:
        self.response = message


@pytest.mark.parametrize("family", [socket.AF_INET, socket.AF_INET6])
def test_concurrent_queries_get_their_own_responses_and_only_from_the_server(family: socket.AddressFamily) -> None:
    clients = [Client(bytes(DNSRecord.question(f"host{number}.example").pack())) for number in range(50)]
    with (
        select.epoll() as poll,
        socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as shared,
        socket.socket(type=socket.SOCK_DGRAM) as server,
        socket.socket(type=socket.SOCK_DGRAM) as stranger,
    ):
        server.bind(("127.0.0.1", 0))
        server.settimeout(UNIT_TIMEOUT_S)
        upstream = Upstream(poll, 5_000, lambda: 0, ContainerSockets(poll, shared, ()))
        for client in clients:
            upstream.forward(client.query, client, (server.getsockname(),))
        for query, source in reversed([server.recvfrom(512) for _ in clients]):
            stranger.sendto(query[:2] + b"\x81\x83" + query[4:], source)
            server.sendto(query[:2] + b"\x81\x80" + query[4:], source)
        while upstream:
            ((fd, events),) = poll.poll(UNIT_TIMEOUT_S)
            upstream.handle(fd, events)
        assert shared.getsockname()[1] == 0, "the next query gets a new port"
    assert [client.response for client in clients] == [
        item.query[:2] + b"\x81\x80" + item.query[4:] for item in clients
    ]
