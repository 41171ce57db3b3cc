"""Batches of UDP queries on loopback."""

import contextlib
import os
import socket
import struct
from collections.abc import Iterator

import pytest

from adapters.dns_server.udp_batching import BATCH, Datagrams, SocketAddress
from adapters.dns_server.wire import UDP_SIZE_MAX


@contextlib.contextmanager
def bound(host: str) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind((host, 0))
        sock.settimeout(10)
        yield sock


def respond(query: bytes) -> bytes | None:
    return {b"u": None, b"-": b""}.get(query[:1], query.upper())


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
def test_each_client_in_a_mixed_batch_receives_its_own_responses(host: str) -> None:
    slow_path_queries: list[tuple[bytes, SocketAddress]] = []

    def respond_on_slow_path(query: bytes, source: SocketAddress) -> bytes | None:
        slow_path_queries.append((query, source))
        return None if query == b"u-later" else b"unusual"

    with bound(host) as listener, bound(host) as first, bound(host) as second:
        datagrams = Datagrams(listener.family)
        for _ in range(2):
            for client, queries in ((first, (b"a", b"-silent", b"u-now")), (second, (b"u-later", b"long" * 100))):
                for query in queries:
                    client.sendto(query, listener.getsockname())
            assert not datagrams.serve(listener, respond, respond_on_slow_path), "no queries remain"
            assert [first.recv(UDP_SIZE_MAX) for _ in range(2)] == [b"A", b"unusual"]
            assert second.recv(UDP_SIZE_MAX) == b"LONG" * 100
            assert slow_path_queries == [(b"u-now", first.getsockname()), (b"u-later", second.getsockname())]
            slow_path_queries.clear()


@pytest.mark.skipif(os.geteuid() != 0, reason="raw sockets need root")
def test_send_failure_does_not_drop_the_other_responses_in_the_batch() -> None:
    with bound("127.0.0.1") as listener, bound("127.0.0.1") as client:
        destination = listener.getsockname()
        client.sendto(b"a", destination)
        with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_UDP) as raw:
            # Nothing can be sent to port 0.
            raw.sendto(struct.pack("!HHHH", 0, destination[1], 9, 0) + b"x", ("127.0.0.1", 0))
        client.sendto(b"b", destination)
        Datagrams(listener.family).serve(listener, respond, lambda *_: None)
        assert [client.recv(UDP_SIZE_MAX) for _ in range(2)] == [b"A", b"B"]


def test_queries_beyond_the_batch_size_are_served_in_the_next_batch() -> None:
    with bound("127.0.0.1") as listener, bound("127.0.0.1") as client:
        for number in range(BATCH + 1):
            client.sendto(b"%d" % number, listener.getsockname())
        datagrams = Datagrams(listener.family)
        assert datagrams.serve(listener, respond, lambda *_: None)
        assert not datagrams.serve(listener, respond, lambda *_: None)
        assert [int(client.recv(UDP_SIZE_MAX)) for _ in range(BATCH + 1)] == list(range(BATCH + 1))
        assert not datagrams.serve(listener, respond, lambda *_: None), "an empty socket is not an error"
