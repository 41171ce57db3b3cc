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
SOON_S = 5.0
"""The timeout for a datagram to arrive over loopback."""


@dataclass
class Asker:
    is_tcp: bool = False
    answers: list[bytes] = field(default_factory=list)

    def reply(self, message: bytes) -> None:
        self.answers.append(message)


class World:
    """Fake upstream servers whose responses the test controls."""

    def __init__(self, count: int) -> None:
        self.now_ms = 0
        self.poll = select.epoll()
        self.upstream = Upstream(self.poll, TIMEOUT_MS, lambda: self.now_ms)
        self.servers = [socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(count)]
        for server in self.servers:
            server.bind(("127.0.0.1", 0))
            server.settimeout(SOON_S)
        self.places = tuple(server.getsockname() for server in self.servers)

    def ask(self) -> Asker:
        asker = Asker()
        self.upstream.ask(QUERY, asker, self.places)
        return asker

    def wait(self, span_ms: int) -> None:
        self.now_ms += span_ms
        self.upstream.expire()

    def asked(self) -> list[int]:
        """Return the indexes of the servers that have an unread query."""
        return [number for number, server in enumerate(self.servers) if select.select([server], [], [], 0)[0]]

    def say(self, number: int, code: int = 0) -> None:
        """Have a server answer its next query."""
        query, source = self.servers[number].recvfrom(512)
        reply = DNSRecord.parse(query).reply()
        reply.add_answer(RR("example.com", rdata=A(f"192.0.2.{number}")))
        self.servers[number].sendto(failure(query, code) if code else reply.pack(), source)
        for fd, events in self.poll.poll(SOON_S):
            assert self.upstream.handle(fd, events)


@pytest.fixture
def world() -> Iterator[World]:
    made = World(3)
    yield made
    for server in made.servers:
        server.close()


def said(asker: Asker) -> list[str]:
    return [str(record.rdata) for answer in asker.answers for record in DNSRecord.parse(answer).rr]


def test_query_fails_over_after_a_delay_and_accepts_a_late_first_response(world: World) -> None:
    asker = world.ask()
    world.wait(FAILOVER_MS - 1)
    assert world.asked() == [0]
    world.wait(1)
    assert world.asked() == [0, 1]
    world.say(0)
    assert said(asker) == ["192.0.2.0"]
    assert str(DNSRecord.parse(asker.answers[0]).q.qname) == "eXample.com."


def test_unresponsive_upstream_is_skipped_until_it_answers_a_retry(world: World) -> None:
    asker = world.ask()
    world.wait(FAILOVER_MS)
    world.say(1)
    assert said(asker) == ["192.0.2.1"]
    world.servers[0].recv(512)
    world.wait(SILENT_MS)
    asker = world.ask()
    assert world.asked() == [1]
    world.say(1)
    world.wait(UNRESPONSIVE_RETRY_MS)
    asker = world.ask()
    assert world.asked() == [0, 1], "both at once"
    world.say(1)
    assert said(asker) == ["192.0.2.1"]
    world.say(0)
    assert len(asker.answers) == 1
    world.ask()
    assert world.asked() == [0]


def test_nxdomain_from_a_fallback_upstream_does_not_preempt_the_first(world: World) -> None:
    asker = world.ask()
    world.wait(FAILOVER_MS)
    world.say(1, NXDOMAIN)
    assert asker.answers == []
    world.say(0)
    assert said(asker) == ["192.0.2.0"]


def test_nxdomain_from_a_fallback_upstream_is_used_if_the_first_times_out(world: World) -> None:
    asker = world.ask()
    world.wait(FAILOVER_MS)
    world.say(1, NXDOMAIN)
    world.wait(SILENT_MS - FAILOVER_MS)
    assert [answer[3] & 0x0F for answer in asker.answers] == [NXDOMAIN]


def test_servfail_fails_over_immediately_and_formerr_is_returned_to_the_client(world: World) -> None:
    asker = world.ask()
    world.say(0, SERVFAIL)
    world.say(1, FORMERR)
    # The client needs FORMERR so that it can retry without the feature that the server does not support.
    assert [answer[3] & 0x0F for answer in asker.answers] == [FORMERR]


def test_all_upstreams_are_queried_once_in_parallel_if_all_are_unresponsive(world: World) -> None:
    world.ask()
    for _ in range(3):
        world.wait(FAILOVER_MS)
    world.wait(TIMEOUT_MS)
    for server in world.servers:
        server.recv(512)
    asker = world.ask()
    assert world.asked() == [0, 1, 2]
    for server in world.servers:
        server.recv(512)
    world.wait(TIMEOUT_MS)
    assert world.asked() == []
    assert [answer[3] & 0x0F for answer in asker.answers] == [SERVFAIL]
    assert len(world.upstream) == 0


def test_number_of_upstreams_tried_per_query_is_limited() -> None:
    world = World(SERVERS_PER_QUERY_MAX + 2)
    world.ask()
    for _ in range(SERVERS_PER_QUERY_MAX + 2):
        world.wait(FAILOVER_MS)
    assert world.asked() == list(range(SERVERS_PER_QUERY_MAX))
    for server in world.servers:
        server.close()
