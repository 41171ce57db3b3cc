"""Tests the queries at a container's relay that must not get a quick negative response."""

import select
import socket
from collections.abc import Iterator

import pytest

from adapters.dns_server import upstream
from adapters.dns_server.held_queries import HeldQueries
from adapters.dns_server.relays import Relays
from adapters.dns_server.resolver import Resolver
from adapters.dns_server.upstream import Upstream
from adapters.dns_server.upstream_sockets import ContainerSockets
from core.dns.answer_types import Member, Membership
from core.dns.queriers import LocalContainers, Querier, RelayClient, packed_address
from core.dns.resolution import Referral, resolve
from tests.unit.adapters.dns_server.in_process import Clock, FakeClient, question, result_of, table_with_web


@pytest.fixture
def poll() -> Iterator[select.epoll]:
    with select.epoll() as poll:
        yield poll


def test_unknown_name_is_held_until_the_records_are_complete(poll: select.epoll) -> None:
    relays, held, client = Relays(poll, Clock()), HeldQueries(Clock()), FakeClient()
    resolver = Resolver(table_with_web(), Upstream(poll, 1_000, Clock()), held, relays)
    relays.open("a", [socket.socket(type=socket.SOCK_DGRAM) for _ in range(4)], ())
    relays.describe("a", RelayClient())
    relay, resolver.is_partial = next(iter(relays.by_descriptor.values())), True
    assert resolver.answer_or_relay(relay, question("db.weave.local"), client) is None
    resolver.is_partial = False
    held.release()
    assert list(map(result_of, client.responses)) == ["NXDOMAIN"]
    relays.close()


@pytest.mark.parametrize(
    ("servers", "name", "result"),
    [
        ((), "web", "10.32.0.1"),
        ((), "cache", "172.19.0.3"),
        ((), "unknown", "REFUSED"),
        ((), "example.com", "REFUSED"),
        (("127.0.0.11",), "example.com", "REFUSED"),
        (("127.0.0.11",), "unknown", None),
    ],
)
def test_confined_relay_answers_for_local_networks_and_forwards_no_external_name(
    poll: select.epoll, servers: tuple[str, ...], name: str, result: str | None
) -> None:
    relays, forwarded = Relays(poll, Clock()), []
    resolver = Resolver(table_with_web(), Upstream(poll, 1_000, Clock()), HeldQueries(Clock()), relays)
    relays.open("a", [socket.socket(type=socket.SOCK_DGRAM) for _ in range(4)], servers, is_confined=True)
    relays.describe("a", RelayClient(("10.32.0.9/12",), "app", private_names={"cache": ("172.19.0.3",)}))
    relay = next(iter(relays.by_descriptor.values()))
    relay.upstream.forward = lambda query, *_: forwarded.append(query)
    reply = resolver.answer_or_relay(relay, question(name), FakeClient())
    assert (reply and result_of(reply), len(forwarded)) == (result, result is None)
    relays.close()


def test_dependency_that_no_project_provides_prefers_the_local_container_of_that_name() -> None:
    table, local = table_with_web(), LocalContainers()
    remote = Member(packed_address("10.32.0.3"), 1, 1, True, False, "", "")
    table.set("db.weave.local.", (), (), (), membership=Membership([remote], needed_by=("shop",)))
    local.add("db", Querier(RelayClient(("10.32.0.2/24",), "db")))
    querier = Querier(RelayClient(("10.32.0.9/24",), "app", "shop"))
    assert resolve(table, "db.", querier, local).referral is Referral.FORWARD


def test_queue_for_tcp_sockets_is_bounded(poll: select.epoll, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upstream, "IN_FLIGHT_MAX", 2)
    with (
        socket.socket(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as udp,
        socket.socket(type=socket.SOCK_DGRAM) as silent,
    ):
        silent.bind(("127.0.0.1", 0))
        forwarder = Upstream(poll, 1_000, Clock(), ContainerSockets(poll, udp, ()))
        client = FakeClient()
        client.is_tcp = True
        for number in range(10):
            forwarder.forward(question(f"host{number}.example"), client, (silent.getsockname(),))
        assert len(forwarder) <= 4, "two wait for a TCP socket, and two for a response over UDP"
        assert list(map(result_of, client.responses)) == ["SERVFAIL"] * (10 - len(forwarder))
