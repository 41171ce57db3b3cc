"""Tests which queries are answered, refused or held, depending on whether the client has other DNS servers."""

import select
from collections.abc import Iterator

import pytest
from dnslib import EDNS0, DNSRecord

from adapters.dns_server.held_queries import HeldQueries
from adapters.dns_server.relays import Relays
from adapters.dns_server.resolver import Resolver
from adapters.dns_server.upstream import Upstream
from core.dns.queriers import packed_address
from core.dns.records import network_key
from tests.unit.adapters.dns_server.in_process import Clock, FakeClient, question, result_of, table_with_web


@pytest.fixture
def held() -> HeldQueries:
    return HeldQueries(Clock())


@pytest.fixture
def resolver(held: HeldQueries) -> Iterator[Resolver]:
    """A resolver without upstream servers."""
    with select.epoll() as poll:
        yield Resolver(table_with_web(), Upstream(poll, 1_000, Clock()), held, Relays(poll, Clock()))


@pytest.mark.parametrize(
    ("name", "alone", "with_fallback"),
    [
        ("web", "10.32.0.1", "10.32.0.1"),
        ("db.weave.local", "NXDOMAIN", "NXDOMAIN"),
        ("db", "NXDOMAIN", "REFUSED"),
        ("example.com", "SERVFAIL", "REFUSED"),
    ],
)
def test_client_with_fallback_servers_is_refused_what_they_may_know(
    resolver: Resolver, name: str, alone: str, with_fallback: str
) -> None:
    assert result_of(resolver.answer_or_forward(question(name), FakeClient())) == alone
    assert result_of(resolver.answer_or_refuse(question(name), FakeClient())) == with_fallback


def test_unknown_name_is_refused_only_once_the_records_are_complete(resolver: Resolver, held: HeldQueries) -> None:
    resolver.is_partial, client = True, FakeClient()
    assert resolver.answer_if_certain(question("db")) is None
    assert resolver.answer_or_refuse(question("db"), client) is None
    assert result_of(resolver.answer_or_refuse(question("example.com"), client)) == "REFUSED"
    resolver.is_partial = False
    held.release()
    assert list(map(result_of, client.responses)) == ["REFUSED"]


@pytest.mark.parametrize(("kind", "result"), [("A", "10.32.0.2"), ("AAAA", "NOERROR"), ("TXT", "REFUSED")])
def test_container_named_like_a_domain_hides_only_its_addresses(resolver: Resolver, kind: str, result: str) -> None:
    name = "example.com.weave.local."
    resolver.table.set(name, [(name, packed_address("10.32.0.2"), 1, 0)], (), ())
    query = bytes(DNSRecord.question("example.com", kind).pack())
    assert result_of(resolver.answer_or_refuse(query, FakeClient())) == result


def test_confined_address_is_refused_only_external_names(resolver: Resolver) -> None:
    confined, neighbour = FakeClient(), FakeClient()
    confined.address, neighbour.address = "10.32.0.7", "10.32.0.8"
    resolver.confined = frozenset((packed_address(confined.address),))
    asked = ((confined, "web"), (confined, "example.com"), (neighbour, "example.com"))
    results = [result_of(resolver.answer_or_forward(question(name), client)) for client, name in asked]
    assert results == ["10.32.0.1", "REFUSED", "SERVFAIL"]


@pytest.mark.parametrize(
    ("name", "kind", "result"),
    [
        ("web.weave.local", "A", "10.32.0.1"),
        ("db.shop.weave.local", "A", "10.48.0.16"),
        ("gone.weave.local", "A", "NXDOMAIN"),
        ("1.0.32.10.in-addr.arpa", "PTR", "web.weave.local."),
        ("16.0.48.10.in-addr.arpa", "PTR", "db.shop.weave.local."),
        ("17.0.48.10.in-addr.arpa", "PTR", "www.example.com."),
        ("99.0.48.10.in-addr.arpa", "PTR", "NXDOMAIN"),
        ("example.com", "A", "REFUSED"),
        ("weavenet-dns-check.weave.local", "A", "169.254.53.53"),
        ("weavenet-dns-check.weave.local", "AAAA", "NOERROR"),
    ],
)
def test_the_host_gets_full_names_and_nothing_is_forwarded_for_it(
    resolver: Resolver, name: str, kind: str, result: str
) -> None:
    for key, host, last in ((network_key("db.shop."), "db.shop.", 16), ("www.example.com.", "www.example.com.", 17)):
        resolver.table.set(key, [(host, packed_address(f"10.48.0.{last}"), 1, 0)], (), ())
    query = DNSRecord.question(name, kind)
    assert result_of(resolver.answer_host(bytes(query.pack()), FakeClient())) == result
    query.add_ar(EDNS0())
    assert result_of(resolver.answer_host(bytes(query.pack()), FakeClient())) == result


@pytest.mark.parametrize("query", [b"", b"\0" * 12, question("web")[:-3]], ids=["empty", "header", "truncated"])
def test_a_malformed_query_of_the_host_is_rejected_like_any_other(resolver: Resolver, query: bytes) -> None:
    assert resolver.answer_host(query, FakeClient()) == resolver.answer_or_refuse(query, FakeClient())
