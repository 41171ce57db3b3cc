"""Tests that no TCP client of the real DNS server process can block the others."""

import resource
import socket
from contextlib import ExitStack

import pytest

from adapters.dns_server.tcp_server import CLIENTS_MAX, QUERY_SIZE_MAX
from adapters.dns_server.wire import FORMERR
from tests.unit.adapters.dns_server.health_query import GOOD, is_healthy
from tests.unit.adapters.dns_server.server import Server, query_tcp


def test_tcp_queries_are_answered_when_fragmented_or_pipelined(server: Server) -> None:
    with server.connect() as slow, server.connect() as quick:
        slow.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for byte in len(GOOD).to_bytes(2) + GOOD[:-1]:
            slow.sendall(bytes((byte,)))
            assert is_healthy(server)
        responses = query_tcp(quick, *(count.to_bytes(2) + GOOD[2:] for count in range(500)))
        assert [int.from_bytes(response[:2]) for response in responses] == list(range(500))
        slow.sendall(GOOD[-1:])
        assert slow.recv(2) == len(responses[0]).to_bytes(2)


def test_oversized_tcp_query_sent_byte_by_byte_closes_the_connection(server: Server) -> None:
    with server.connect() as client:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        try:
            for byte in b"\xff\xff" + bytes(65_535):
                client.sendall(bytes((byte,)))
        except ConnectionError:
            pass
        else:
            pytest.fail("the server accepted the whole query")
        assert is_healthy(server)
    with server.connect() as client:
        response = query_tcp(client, GOOD + bytes(QUERY_SIZE_MAX - len(GOOD)))[0]
        assert response[3] & 0x0F == FORMERR or response[3] & 0x0F == 0


def test_tcp_client_that_reads_no_responses_gets_backpressure(server: Server) -> None:
    with server.connect() as client:
        client.settimeout(0.5)
        queries = (len(GOOD).to_bytes(2) + GOOD) * 1_000
        sent = 0
        try:
            while sent < 64 * 1024 * 1024:
                sent += client.send(queries)
        except TimeoutError, ConnectionError:
            pass
        assert sent < 64 * 1024 * 1024
        assert is_healthy(server)


def test_idle_tcp_connections_do_not_lock_out_a_new_client(server: Server) -> None:
    count = 2 * CLIENTS_MAX
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if 0 <= hard < count + 500:
        pytest.skip("needs more open files than are allowed")
    resource.setrlimit(resource.RLIMIT_NOFILE, (count + 500, hard))
    try:
        with ExitStack() as stack:
            for _ in range(count):
                stack.enter_context(server.connect()).send(b"\0")
            with server.connect() as late:
                assert query_tcp(late, GOOD)[0][:2] == GOOD[:2]
            assert is_healthy(server)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
