"""Tests when the sockets of a container's DNS relay are closed, and what becomes of its queries."""

import select
import socket
from collections.abc import Iterator

import pytest
from dnslib import DNSRecord

from adapters.dns_server.held_queries import HOLD_MS, HeldQueries
from adapters.dns_server.relays import Relays, RelaySockets
from adapters.dns_server.resolver import Resolver
from adapters.dns_server.upstream import Upstream
from core.defaults import DOCKER_DNS_SERVER
from core.dns.queriers import RelayClient, packed_address
from tests.unit.adapters.dns_server.in_process import Clock, FakeClient, result_of, table_with_web


class LossySocket(socket.socket):
    """Loses everything that it should send."""

    def sendto(self, *_args: object) -> int:
        return 0


class World:
    """Relays on loopback, without other DNS servers."""

    def __init__(self, poll: select.epoll) -> None:
        self.clock, self.client = Clock(), FakeClient()
        self.relays = Relays(poll, self.clock)
        self.table = table_with_web()
        self._resolver = Resolver(self.table, Upstream(poll, 1_000, self.clock), HeldQueries(self.clock), self.relays)

    def open(self, key: str, *servers: str) -> RelaySockets:
        owner, udp, forwarder = (kind(type=socket.SOCK_DGRAM) for kind in (socket.socket, socket.socket, LossySocket))
        udp.bind(("127.0.0.1", 0))
        self.relays.open(key, (owner, udp, socket.create_server(("127.0.0.1", 0)), forwarder), servers)
        return self.relays.by_descriptor[udp.fileno()]

    def query(self, relay: RelaySockets, name: str = "web", kind: str = "A", qclass: str = "IN") -> bytes | None:
        query = bytes(DNSRecord.question(name, kind, qclass).pack())
        return self._resolver.answer_or_relay(relay, query, self.client)


@pytest.fixture
def world() -> Iterator[World]:
    with select.epoll() as poll:
        world = World(poll)
        yield world
        world.relays.close()


def test_query_waits_until_the_container_is_identified(world: World) -> None:
    assert world.query(world.open("a")) is None
    world.relays.describe("a", RelayClient())
    assert list(map(result_of, world.client.responses)) == ["10.32.0.1"]


def test_query_of_a_container_that_stays_unidentified_times_out(world: World) -> None:
    world.query(world.open("a"))
    world.clock.now_ms += HOLD_MS
    world.relays.expire()
    assert list(map(result_of, world.client.responses)) == ["SERVFAIL"]
    assert not world.relays, "an idle relay needs no timer"


def test_new_sockets_keep_the_container_and_the_old_ones_are_dropped(world: World) -> None:
    world.open("a")
    world.relays.describe("a", RelayClient())
    new = world.open("a")
    world.relays.expire()
    assert tuple(world.relays.by_descriptor) == new.descriptors
    assert result_of(world.query(new)) == "10.32.0.1"


def test_relay_that_a_new_agent_does_not_list_releases_its_queries_and_is_closed(world: World) -> None:
    kept, removed = world.open("a"), world.open("b")
    world.query(removed)
    world.relays.keep_only(["a"])
    assert list(map(result_of, world.client.responses)) == ["SERVFAIL"], "there is no server to forward it to"
    world.relays.expire()
    assert tuple(world.relays.by_descriptor) == kept.descriptors
    world.relays.close()
    assert (removed.udp.fileno(), removed.tcp.fileno()) == (-1, -1)


@pytest.mark.parametrize("client", [RelayClient(), RelayClient(("10.32.0.9/12",), "app")], ids=["proxy", "plugin"])
@pytest.mark.parametrize(
    ("query", "result"),
    [
        ("example.com A", "10.32.0.2"),
        ("example.com AAAA", "NOERROR"),
        ("example.com MX", "NOERROR"),
        ("example.com.weave.local TXT", "NOERROR"),
        ("notes.example TXT", '"ours"'),
        *((f"example.com {kind}", "forwarded") for kind in ("TXT", "SOA", "NS", "CAA", "SRV", "HTTPS")),
        ("web SOA", "forwarded"),
        ("com A", "forwarded"),
        ("version.bind TXT CH", "forwarded"),
    ],
)
def test_our_names_hide_only_what_they_would_in_docker(
    world: World, client: RelayClient, query: str, result: str
) -> None:
    for name, texts in (("example.com.weave.local.", []), ("notes.example.weave.local.", [("ours", 1)])):
        world.table.set(name, [(name, packed_address("10.32.0.2"), 1, 0)], (), texts)
    relay = world.open("a", DOCKER_DNS_SERVER)
    world.relays.describe("a", client)
    response = world.query(relay, *query.split())
    assert ("forwarded" if relay.upstream else result_of(response)) == result


def test_relay_waits_until_docker_has_tried_three_servers(world: World) -> None:
    relay = world.open("a", DOCKER_DNS_SERVER)
    world.query(relay, "example.com")
    world.relays.open("a", (), ())
    world.clock.now_ms += 3 * 4_000
    world.relays.expire()
    assert (world.client.responses, relay.udp.fileno() in world.relays.by_descriptor) == ([], True)
    world.clock.now_ms += 4_000
    world.relays.expire()
    assert list(map(result_of, world.client.responses)) == ["SERVFAIL"]
