"""Tests the order and timing of queries to upstream DNS servers, with servers on loopback and a fake clock."""

import select
import socket
from collections.abc import Iterator
from dataclasses import dataclass, field

import pytest
from dnslib import RR, A, DNSRecord

from adapters.dns_server import upstream
from adapters.dns_server.equal_queries import DUPLICATES_MAX
from adapters.dns_server.upstream import (
    FAILOVER_MS,
    SAME_QUESTION_MAX,
    SERVERS_PER_QUERY_MAX,
    SILENT_MS,
    UNRESPONSIVE_RETRY_MS,
    Upstream,
)
from adapters.dns_server.wire import FORMERR, NOERROR, NXDOMAIN, REFUSED, SERVFAIL, failure

QUERY = bytes(DNSRecord.question("eXample.com").pack())
QUERY_AAAA = bytes(DNSRecord.question("example.com", "AAAA").pack())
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

    def query(self, message: bytes = QUERY) -> FakeClient:
        client = FakeClient()
        self.upstream.forward(message, client, self.addresses)
        return client

    def wait(self, span_ms: int) -> None:
        self.now_ms += span_ms
        self.upstream.expire()

    def queried(self) -> list[int]:
        """Return the indexes of the servers that have an unread query."""
        return [number for number, server in enumerate(self.servers) if select.select([server], [], [], 0)[0]]

    def take_down(self, *numbers: int) -> None:
        """Have the first servers lose two queries, which the next one answers if there is one."""
        for _ in range(2):
            self.query()
            for _ in numbers:
                self.wait(FAILOVER_MS)
            if len(numbers) < len(self.servers):
                self.respond(len(numbers))
            self.wait(SILENT_MS if len(numbers) < len(self.servers) else TIMEOUT_MS)
            for number in numbers:
                self.servers[number].recv(512)

    def respond(self, number: int, code: int | None = None) -> None:
        """Have a server answer its next query: with an address, or with a response code and no records."""
        query, source = self.servers[number].recvfrom(512)
        reply = DNSRecord.parse(query).reply()
        reply.add_answer(RR("example.com", rdata=A(f"192.0.2.{number}")))
        self.servers[number].sendto(reply.pack() if code is None else failure(query, code), source)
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


def codes_received(*clients: FakeClient) -> list[int]:
    return [response[3] & 0x0F for client in clients for response in client.responses]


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
    harness.take_down(0)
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
    harness.take_down(0, 1, 2)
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


@pytest.mark.parametrize("code", [NXDOMAIN, NOERROR, REFUSED])
def test_upstream_that_is_down_still_gets_its_time_to_know_a_private_name(harness: UpstreamHarness, code: int) -> None:
    harness.addresses = harness.addresses[:2]
    harness.take_down(0)
    client = harness.query()
    harness.respond(1, code)
    harness.wait(SILENT_MS - 1)
    harness.respond(0)
    assert addresses_received(client) == ["192.0.2.0"]


def test_first_upstream_of_many_is_asked_for_a_private_name_although_it_is_down() -> None:
    harness = UpstreamHarness(SERVERS_PER_QUERY_MAX + 1)
    harness.take_down(0)
    harness.query()
    harness.respond(1, NXDOMAIN)
    assert harness.queried() == [0]
    for server in harness.servers:
        server.close()


def test_upstream_that_is_down_does_not_delay_the_lookup_of_an_ipv4_only_name(harness: UpstreamHarness) -> None:
    harness.take_down(0)
    clients = harness.query(), harness.query(QUERY_AAAA)
    harness.respond(1)
    harness.respond(1, NOERROR)
    assert codes_received(*clients) == [NOERROR, NOERROR]


@pytest.mark.parametrize("code", [None, NXDOMAIN])
def test_burst_shares_a_response_and_each_client_gets_its_own_id_and_case(
    harness: UpstreamHarness, code: int | None
) -> None:
    queries = [number.to_bytes(2) + QUERY[2:].replace(b"X", b"xX"[number % 2 :][:1]) for number in range(500)]
    clients = list(map(harness.query, queries))
    for _ in range(DUPLICATES_MAX):
        harness.respond(0, code)
    assert harness.queried() == []
    assert codes_received(*clients) == [code or NOERROR] * 500
    for query, client in zip(queries, clients, strict=True):
        assert client.responses[0][:2] + client.responses[0][12 : len(query)] == query[:2] + query[12:]


def test_one_error_does_not_fail_a_burst(harness: UpstreamHarness) -> None:
    harness.addresses = harness.addresses[:1]
    clients = [harness.query() for _ in range(100)]
    harness.respond(0, REFUSED)
    harness.respond(0)
    assert codes_received(*clients) == [REFUSED] + [NOERROR] * 99


def test_query_with_other_flags_does_not_share_a_response(harness: UpstreamHarness) -> None:
    harness.query()
    checking_disabled = harness.query(QUERY[:3] + b"\x10" + QUERY[4:])
    harness.respond(0)
    assert checking_disabled.responses == []


def test_forwarding_loop_ends_before_the_client_times_out(harness: UpstreamHarness) -> None:
    harness.addresses, server = harness.addresses[:1], harness.servers[0]
    clients, sources = [harness.query()], []
    while harness.queried():
        query, source = server.recvfrom(512)
        clients.append(harness.query(query))
        sources.append(source)
    assert len(sources) == DUPLICATES_MAX
    harness.wait(SILENT_MS)
    while sources:
        server.sendto(clients.pop().responses[0], sources.pop())
        for fd, events in harness.poll.poll(RECEIVE_TIMEOUT_S):
            harness.upstream.handle(fd, events)
    assert (codes_received(*clients), harness.queried(), len(harness.upstream)) == ([SERVFAIL], [], 0)


def test_queries_with_one_question_are_limited(harness: UpstreamHarness) -> None:
    clients = [harness.query() for _ in range(SAME_QUESTION_MAX + 1)]
    assert codes_received(*clients) == [SERVFAIL]
    assert harness.upstream.outcomes == {"overload": 1}


def test_evicted_query_does_not_get_the_nxdomain_of_a_later_upstream(
    harness: UpstreamHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(upstream, "IN_FLIGHT_MAX", 2)
    client = harness.query()
    harness.wait(FAILOVER_MS)
    harness.respond(1, NXDOMAIN)
    for _ in range(2):
        harness.query(QUERY_AAAA)
    assert codes_received(client) == [SERVFAIL]
    assert harness.upstream.outcomes == {"overload": 1}


def test_each_query_is_counted_once_by_its_outcome(harness: UpstreamHarness) -> None:
    harness.addresses = harness.addresses[:1]
    for code in (None, None, NXDOMAIN, NOERROR, REFUSED):
        harness.query()
        harness.respond(0, code)
    harness.query()
    harness.wait(TIMEOUT_MS)
    assert harness.upstream.outcomes == {"answered": 2, "negative": 2, "error": 1, "no_response": 1}
