"""Tests when the sockets of a container's DNS relay are closed, and what becomes of its queries."""

from __future__ import annotations

import select
import socket
from collections.abc import Iterator
from functools import partial

import pytest

from adapters.dns_server.held_queries import HOLD_MS, HeldQueries
from adapters.dns_server.relays import Relays, RelaySockets
from adapters.dns_server.resolver import Resolver
from adapters.dns_server.upstream import Upstream
from adapters.shared.dns.relay import RelayClient
from tests.unit.adapters.dns_server.in_process import Clock, FakeClient, question, result_of, table_with_web


class World:
    """Relays on loopback, without other DNS servers."""

    def __init__(self, poll: select.epoll) -> None:
        self.clock, self.client = Clock(), FakeClient()
        self.relays = Relays(poll, self.clock)
        self._resolver = Resolver(
            table_with_web(), Upstream(poll, 1_000, self.clock), HeldQueries(self.clock), self.relays
        )

    def open(self, key: str) -> RelaySockets:
        owner, udp, forwarder = map(partial(socket.socket, socket.AF_INET), [socket.SOCK_DGRAM] * 3)
        udp.bind(("127.0.0.1", 0))
        self.relays.open(key, (owner, udp, socket.create_server(("127.0.0.1", 0)), forwarder), ())
        return self.relays.by_descriptor[udp.fileno()]

    def query(self, relay: RelaySockets) -> bytes | None:
        return self._resolver.answer_or_relay(relay, question("web"), self.client)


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
