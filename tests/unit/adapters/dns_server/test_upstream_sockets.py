"""Forwarding over the one UDP socket that a relay has in its container."""

import select
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass

import pytest
from dnslib import DNSRecord

from adapters.dns_server.upstream import FAILOVER_MS, SILENT_MS, Upstream
from adapters.dns_server.upstream_sockets import ContainerSockets
from adapters.shared.dns.sockets import open_sockets
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.dns_server.in_process import Clock, question, result_of
from tests.unit.adapters.dns_server.server import free_port

TIMEOUT_MS = 5_000
COMPLETE, TRUNCATED, NXDOMAIN = b"\x81\x80", b"\x83\x80", b"\x81\x83"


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


class Forwarder:
    """A relay's forwarder on loopback, with a clock that stands still."""

    def __init__(self, stack: ExitStack, family: socket.AddressFamily) -> None:
        self._stack, self._poll, self.clock = stack, stack.enter_context(select.epoll()), Clock()
        udp, tcp = (
            stack.enter_context(socket.socket(family, kind | socket.SOCK_NONBLOCK))
            for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM)
        )
        self.upstream = Upstream(
            self._poll, TIMEOUT_MS, self.clock, ContainerSockets(self._poll, udp, [tcp]), is_relay=True
        )

    def server(self, address: tuple[str, int] = ("127.0.0.1", 0)) -> socket.socket:
        server = self._stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        server.bind(address)
        server.settimeout(UNIT_TIMEOUT_S)
        return server

    def server_with_tcp(self) -> tuple[socket.socket, socket.socket]:
        udp, tcp = map(self._stack.enter_context, open_sockets(("127.0.0.1", free_port("127.0.0.1"))))
        for sock in (udp, tcp):
            sock.settimeout(UNIT_TIMEOUT_S)
        return udp, tcp

    def respond_over_tcp(self, listener: socket.socket) -> None:
        self.handle_events()
        with listener.accept()[0] as connection:
            query = connection.recv(512)
            connection.sendall(query[:4] + COMPLETE + query[6:])
        self.handle_events()

    def forward(self, name: str, *servers: tuple[str, int], is_tcp: bool = False) -> Client:
        client = Client(question(name), is_tcp=is_tcp)
        self.upstream.forward(client.query, client, servers)
        return client

    def handle_events(self) -> None:
        """Loopback delivers at once, so nothing is in transit afterwards."""
        while ready := self._poll.poll(0):
            for fd, events in ready:
                self.upstream.handle(fd, events)

    def handle_one_event(self) -> None:
        ((fd, events),) = self._poll.poll(UNIT_TIMEOUT_S)
        self.upstream.handle(fd, events)

    def wait(self, ms: int) -> None:
        self.clock.now_ms += ms
        self.upstream.expire()
        self.handle_events()


@pytest.fixture(params=[socket.AF_INET, socket.AF_INET6], ids=["IPv4", "IPv6"])
def forwarder(request: pytest.FixtureRequest) -> Iterator[Forwarder]:
    with ExitStack() as stack:
        yield Forwarder(stack, request.param)


def respond(server: socket.socket, flags: bytes = COMPLETE) -> None:
    query, source = server.recvfrom(512)
    server.sendto(query[:2] + flags + query[4:], source)


def test_closed_port_fails_the_pending_queries_so_that_the_next_is_a_new_flow(forwarder: Forwarder) -> None:
    server = forwarder.server()
    address = server.getsockname()
    clients = [forwarder.forward("unanswered.example", address)]
    server.close()
    clients += [forwarder.forward(f"refused{number}.example", address) for number in range(3)]
    forwarder.handle_events()
    assert not forwarder.upstream.has_exchanges
    assert [result_of(client.response) for client in clients] == ["SERVFAIL"] * 4


def test_closed_port_of_one_server_does_not_disturb_the_queries_to_another(forwarder: Forwarder) -> None:
    closed, server = forwarder.server(), forwarder.server()
    addresses = closed.getsockname(), server.getsockname()
    closed.close()
    clients = [forwarder.forward("early.example", addresses[1]), forwarder.forward("both.example", *addresses)]
    clients.append(forwarder.forward("late.example", addresses[1]))
    forwarder.handle_events()
    for _ in clients:
        respond(server)
    forwarder.handle_events()
    assert [result_of(client.response) for client in clients] == ["NOERROR"] * 3


def test_pending_queries_are_repeated_if_a_flow_stays_silent(forwarder: Forwarder) -> None:
    server = forwarder.server()
    forwarder.forward("first.example", server.getsockname())
    forwarder.wait(TIMEOUT_MS - 1)
    client = forwarder.forward("second.example", server.getsockname())
    for _ in range(2):
        server.recv(512)
    forwarder.wait(1)
    respond(server)
    forwarder.handle_events()
    assert result_of(client.response) == "NOERROR"


def test_one_unanswered_query_does_not_end_a_flow_that_works(forwarder: Forwarder) -> None:
    server = forwarder.server()
    forwarder.forward("unanswered.example", server.getsockname())
    server.recv(512)
    forwarder.wait(TIMEOUT_MS - 1)
    forwarder.forward("fast.example", server.getsockname())
    respond(server)
    client = forwarder.forward("slow.example", server.getsockname())
    forwarder.handle_events()
    forwarder.wait(1)
    respond(server)
    forwarder.handle_events()
    assert result_of(client.response) == "NOERROR"


def test_large_responses_take_turns_on_the_tcp_socket(forwarder: Forwarder) -> None:
    udp, tcp = forwarder.server_with_tcp()
    clients = [forwarder.forward(f"large{number}.example", udp.getsockname(), is_tcp=True) for number in range(6)]
    for _ in clients[1:]:
        respond(udp, TRUNCATED)
    for _ in clients:
        forwarder.respond_over_tcp(tcp)
    assert [client.response[2:4] for client in clients] == [COMPLETE] * 6


def test_small_response_does_not_wait_for_the_tcp_socket(forwarder: Forwarder) -> None:
    udp, _ = forwarder.server_with_tcp()
    _, small = (forwarder.forward(name, udp.getsockname(), is_tcp=True) for name in ("slow.example", "small.example"))
    respond(udp)
    forwarder.handle_events()
    assert small.response[2:4] == COMPLETE


def test_slow_response_over_tcp_is_preferred_to_a_truncated_one(forwarder: Forwarder) -> None:
    udp, tcp = forwarder.server_with_tcp()
    client = forwarder.forward("large.example", udp.getsockname(), is_tcp=True)
    forwarder.wait(FAILOVER_MS)
    respond(udp, TRUNCATED)
    forwarder.wait(SILENT_MS)
    forwarder.respond_over_tcp(tcp)
    assert client.response[2:4] == COMPLETE


def test_answered_query_gives_up_its_tcp_socket(forwarder: Forwarder) -> None:
    (udp, _), (other_udp, other_tcp) = forwarder.server_with_tcp(), forwarder.server_with_tcp()
    forwarder.forward("small.example", udp.getsockname(), is_tcp=True)
    forwarder.wait(FAILOVER_MS)
    respond(udp)
    forwarder.wait(SILENT_MS)
    client = forwarder.forward("large.example", other_udp.getsockname(), is_tcp=True)
    forwarder.respond_over_tcp(other_tcp)
    assert client.response[2:4] == COMPLETE


def test_wait_for_the_tcp_socket_is_limited(forwarder: Forwarder) -> None:
    udp, _ = forwarder.server_with_tcp()
    clients = [forwarder.forward(f"large{number}.example", udp.getsockname(), is_tcp=True) for number in range(9)]
    for _ in range(3):
        forwarder.wait(TIMEOUT_MS)
    assert [result_of(client.response) for client in clients] == ["SERVFAIL"] * 9


def test_truncated_response_without_a_question_makes_the_client_use_tcp(forwarder: Forwarder) -> None:
    server = forwarder.server()
    client = forwarder.forward("large.example", server.getsockname())
    query, source = server.recvfrom(512)
    server.sendto(query[:2] + TRUNCATED + bytes(8), source)
    forwarder.handle_events()
    assert client.response == client.query[:2] + TRUNCATED + client.query[4:]


@pytest.mark.parametrize("stale_ports", [1, 2, 4])
def test_refused_query_is_repeated_from_new_ports(forwarder: Forwarder, stale_ports: int) -> None:
    """Conntrack can translate some source ports to a server that is gone, while all others reach its successor."""
    closed = forwarder.server()
    address = closed.getsockname()
    closed.close()
    client = forwarder.forward("stale.example", address)
    for _ in range(stale_ports - 1):
        forwarder.handle_one_event()
    server = forwarder.server(address)
    forwarder.handle_events()
    assert forwarder.upstream.has_exchanges
    respond(server)
    forwarder.handle_events()
    assert result_of(client.response) == "NOERROR"


def test_truncated_answer_is_not_overruled_by_the_nxdomain_of_a_later_server(forwarder: Forwarder) -> None:
    (udp, tcp), public = forwarder.server_with_tcp(), forwarder.server()
    forwarder.forward("first.example", udp.getsockname(), is_tcp=True)
    client = forwarder.forward("private.example", udp.getsockname(), public.getsockname(), is_tcp=True)
    respond(udp, TRUNCATED)
    forwarder.handle_events()
    respond(public, NXDOMAIN)
    for _ in range(2):
        forwarder.respond_over_tcp(tcp)
    assert client.response[2:4] == COMPLETE


def test_response_that_is_lost_with_the_old_port_does_not_hide_a_private_name(forwarder: Forwarder) -> None:
    private, public = forwarder.server(), forwarder.server()
    forwarder.forward("lost.example", private.getsockname())
    forwarder.wait(TIMEOUT_MS - 2 * FAILOVER_MS)
    client = forwarder.forward("private.example", private.getsockname(), public.getsockname())
    forwarder.wait(FAILOVER_MS)
    respond(public, NXDOMAIN)
    forwarder.handle_events()
    for _ in range(2):
        private.recv(512)
    forwarder.wait(FAILOVER_MS)
    forwarder.wait(SILENT_MS - 1)
    respond(private)
    forwarder.handle_events()
    assert result_of(client.response) == "NOERROR"


def test_server_whose_port_stays_closed_is_skipped(forwarder: Forwarder) -> None:
    closed, second = forwarder.server(), forwarder.server()
    addresses = closed.getsockname(), second.getsockname()
    closed.close()
    for _ in range(2):
        forwarder.forward("refused.example", *addresses)
        forwarder.handle_events()
        respond(second)
        forwarder.wait(SILENT_MS)
    forwarder.forward("next.example", *addresses)
    assert select.select([second], [], [], 0)[0], "the query does not wait for an ICMP error, which may not come"


def test_empty_response_of_a_server_without_recursion_counts_as_a_refusal(forwarder: Forwarder) -> None:
    first, second = forwarder.server(), forwarder.server()
    client = forwarder.forward("referred.example", first.getsockname(), second.getsockname())
    respond(first, b"\x81\x00")
    forwarder.handle_events()
    assert not client.response
    respond(second)
    forwarder.handle_events()
    assert client.response[2:4] == COMPLETE
