"""Tests the order and timing of queries to upstream DNS servers, with servers on loopback and a fake clock."""

from __future__ import annotations

import select
import socket
from collections.abc import Iterator
from dataclasses import dataclass, field

import pytest
from dnslib import RR, A, DNSRecord

from adapters.dns_server.upstream import FAILOVER_MS, SERVERS_PER_QUERY_MAX, SILENT_MS, UNRESPONSIVE_RETRY_MS, Upstream
from adapters.dns_server.wire import FORMERR, NXDOMAIN, SERVFAIL, failure

QUERY = bytes(DNSRecord.question("eXample.com").pack())
TIMEOUT_MS = 5_000
RECEIVE_TIMEOUT_S = 5.0
"""The timeout for a datagram to arrive over loopback."""


@dataclass
class FakeClient:
    is_tcp: bool = False
    responses: list[bytes] = field(default_factory=list)

    def reply(self, message: bytes) -> None:
        self.responses.append(message)


class UpstreamHarness:
    """Fake upstream servers whose responses the test controls."""

    def __init__(self, count: int) -> None:
        self.now_ms = 0
        self.poll = select.epoll()
        self.upstream = Upstream(self.poll, TIMEOUT_MS, lambda: self.now_ms)
        self.servers = [socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(count)]
        for server in self.servers:
            server.bind(("127.0.0.1", 0))
            server.settimeout(RECEIVE_TIMEOUT_S)
        self.addresses = tuple(server.getsockname() for server in self.servers)

    def query(self) -> FakeClient:
        client = FakeClient()
        self.upstream.forward(QUERY, client, self.addresses)
        return client

    def wait(self, span_ms: int) -> None:
        self.now_ms += span_ms
        self.upstream.expire()

    def queried(self) -> list[int]:
        """Return the indexes of the servers that have an unread query."""
        return [number for number, server in enumerate(self.servers) if select.select([server], [], [], 0)[0]]

    def respond(self, number: int, code: int = 0) -> None:
        """Have a server answer its next query."""
        query, source = self.servers[number].recvfrom(512)
        reply = DNSRecord.parse(query).reply()
        reply.add_answer(RR("example.com", rdata=A(f"192.0.2.{number}")))
        self.servers[number].sendto(failure(query, code) if code else reply.pack(), source)
        for fd, events in self.poll.poll(RECEIVE_TIMEOUT_S):
            assert self.upstream.handle(fd, events)


@pytest.fixture
def harness() -> Iterator[UpstreamHarness]:
    upstreams = UpstreamHarness(3)
    yield upstreams
    for server in upstreams.servers:
        server.close()


def addresses_received(client: FakeClient) -> list[str]:
    return [str(record.rdata) for response in client.responses for record in DNSRecord.parse(response).rr]


def test_query_fails_over_after_a_delay_and_accepts_a_late_first_response(harness: UpstreamHarness) -> None:
    client = harness.query()
    harness.wait(FAILOVER_MS - 1)
    assert harness.queried() == [0]
    harness.wait(1)
    assert harness.queried() == [0, 1]
    harness.respond(0)
    assert addresses_received(client) == ["192.0.2.0"]
    assert str(DNSRecord.parse(client.responses[0]).q.qname) == "eXample.com."


def test_unresponsive_upstream_is_skipped_until_it_answers_a_retry(harness: UpstreamHarness) -> None:
    client = harness.query()
    harness.wait(FAILOVER_MS)
    harness.respond(1)
    assert addresses_received(client) == ["192.0.2.1"]
    harness.servers[0].recv(512)
    harness.wait(SILENT_MS)
    client = harness.query()
    assert harness.queried() == [1]
    harness.respond(1)
    harness.wait(UNRESPONSIVE_RETRY_MS)
    client = harness.query()
    assert harness.queried() == [0, 1], "both are queried in parallel"
    harness.respond(1)
    assert addresses_received(client) == ["192.0.2.1"]
    harness.respond(0)
    assert len(client.responses) == 1
    harness.query()
    assert harness.queried() == [0]


def test_nxdomain_from_a_fallback_upstream_does_not_preempt_the_first(harness: UpstreamHarness) -> None:
    client = harness.query()
    harness.wait(FAILOVER_MS)
    harness.respond(1, NXDOMAIN)
    assert client.responses == []
    harness.respond(0)
    assert addresses_received(client) == ["192.0.2.0"]


def test_nxdomain_from_a_fallback_upstream_is_used_if_the_first_times_out(harness: UpstreamHarness) -> None:
    client = harness.query()
    harness.wait(FAILOVER_MS)
    harness.respond(1, NXDOMAIN)
    harness.wait(SILENT_MS - FAILOVER_MS)
    assert [response[3] & 0x0F for response in client.responses] == [NXDOMAIN]


def test_servfail_fails_over_immediately_and_formerr_is_returned_to_the_client(harness: UpstreamHarness) -> None:
    client = harness.query()
    harness.respond(0, SERVFAIL)
    harness.respond(1, FORMERR)
    # The client needs FORMERR so that it can retry without the feature that the server does not support.
    assert [response[3] & 0x0F for response in client.responses] == [FORMERR]


def test_all_upstreams_are_queried_once_in_parallel_if_all_are_unresponsive(harness: UpstreamHarness) -> None:
    harness.query()
    for _ in range(3):
        harness.wait(FAILOVER_MS)
    harness.wait(TIMEOUT_MS)
    for server in harness.servers:
        server.recv(512)
    client = harness.query()
    assert harness.queried() == [0, 1, 2]
    for server in harness.servers:
        server.recv(512)
    harness.wait(TIMEOUT_MS)
    assert harness.queried() == []
    assert [response[3] & 0x0F for response in client.responses] == [SERVFAIL]
    assert len(harness.upstream) == 0


def test_number_of_upstreams_tried_per_query_is_limited() -> None:
    harness = UpstreamHarness(SERVERS_PER_QUERY_MAX + 2)
    harness.query()
    for _ in range(SERVERS_PER_QUERY_MAX + 2):
        harness.wait(FAILOVER_MS)
    assert harness.queried() == list(range(SERVERS_PER_QUERY_MAX))
    for server in harness.servers:
        server.close()
