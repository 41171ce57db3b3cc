"""Tests how the real DNS server process forwards external queries: upstream selection, validation and failures."""

import os
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from dnslib import RR, A, DNSRecord

from adapters.dns_server.equal_queries import DUPLICATES_MAX
from adapters.dns_server.tcp_server import WAITING_MAX
from adapters.dns_server.upstream import IN_FLIGHT_MAX
from adapters.dns_server.wire import REFUSED, SERVFAIL, UDP_SIZE_MIN, failure
from tests.unit.adapters.dns_server.server import Server, host_answers, query_tcp, running

QUERY = DNSRecord.question("example.com").pack()
LOCAL_QUERY = DNSRecord.question("web.weave.local").pack()
Responder = Callable[[bytes], list[bytes]]
"""Maps a query to the messages that a fake server sends in response, if any."""


class Upstream:
    """A fake upstream server with scripted responses, over UDP and TCP."""

    def __init__(self, responder: Responder) -> None:
        self.queries: list[bytes] = []
        self.ports: list[int] = []
        self._responder = responder
        self._udp, self._tcp = _pair()
        self.address = f"[127.0.0.1]:{self._udp.getsockname()[1]}"
        self._stopped = threading.Event()
        self._threads = [threading.Thread(target=serve) for serve in (self._serve_udp, self._serve_tcp)]
        for thread in self._threads:
            thread.start()

    def close(self) -> None:
        """Stop serving and close the sockets."""
        self._stopped.set()
        for thread in self._threads:
            thread.join()
        self._udp.close()
        self._tcp.close()

    def _serve_udp(self) -> None:
        while not self._stopped.is_set():
            try:
                query, source = self._udp.recvfrom(65_535)
            except TimeoutError:
                continue
            self.queries.append(query)
            self.ports.append(source[1])
            for message in self._responder(query):
                self._udp.sendto(message, source)

    def _serve_tcp(self) -> None:
        while not self._stopped.is_set():
            try:
                connection, _ = self._tcp.accept()
            except TimeoutError:
                continue
            with connection:
                connection.settimeout(None)
                query = connection.recv(65_535)[2:]
                self.queries.append(query)
                for message in self._responder(query):
                    connection.sendall(len(message).to_bytes(2) + message)


def _pair() -> tuple[socket.socket, socket.socket]:
    while True:
        tcp, udp = socket.socket(), socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        tcp.bind(("127.0.0.1", 0))
        tcp.listen()
        try:
            udp.bind(tcp.getsockname())
        except OSError:
            continue
        for sock in (udp, tcp):
            sock.settimeout(0.02)
        return udp, tcp


@contextmanager
def server_with_upstreams(
    directory: Path, *responders: Responder, timeout_ms: int = 5_000
) -> Iterator[tuple[Server, list[Upstream]]]:
    """Run a DNS server with these upstream servers, in this order."""
    upstreams = [Upstream(responder) for responder in responders]
    conf = directory / "resolv.conf"
    conf.write_text("".join(f"nameserver {upstream.address}\n" for upstream in upstreams))
    with running(str(conf), timeout_ms=timeout_ms) as server:
        server.serve(host_answers("web.weave.local.", ["10.32.0.1"]), is_full_sync=True)
        server.wait_for("web.weave.local.")
        yield server, upstreams
    for upstream in upstreams:
        upstream.close()


def good(query: bytes) -> list[bytes]:
    reply = DNSRecord.parse(query).reply()
    reply.add_answer(RR("example.com", rdata=A("192.0.2.1")))
    return [reply.pack()]


def large(query: bytes) -> list[bytes]:
    reply = DNSRecord.parse(query).reply()
    for number in range(1, 101):
        reply.add_answer(RR("example.com", rdata=A(f"192.0.2.{number}")))
    return [reply.pack()]


def silent(_: bytes) -> list[bytes]:
    return []


def rdata_of(response: bytes) -> list[str]:
    return [str(record.rdata) for record in DNSRecord.parse(response).rr]


def test_external_queries_are_forwarded_with_random_ids_and_source_ports(tmp_path: Path) -> None:
    with server_with_upstreams(tmp_path, good) as (server, (upstream,)):
        for _ in range(8):
            response = server.query_udp(QUERY)
            assert (response[:2], rdata_of(response)) == (QUERY[:2], ["192.0.2.1"])
        assert len({query[:2] for query in upstream.queries}) > 4
        assert len(set(upstream.ports)) > 4
        with server.connect() as client:
            assert rdata_of(query_tcp(client, QUERY)[0]) == ["192.0.2.1"]


def test_weave_domain_and_single_label_queries_are_never_forwarded(tmp_path: Path) -> None:
    with server_with_upstreams(tmp_path, good) as (server, (upstream,)):
        for name in ("web", "nobody", "nobody.weave.local", "weave.local"):
            server.query_udp(DNSRecord.question(name).pack())
        assert upstream.queries == []


def test_query_fails_over_when_an_upstream_refuses_or_is_down(tmp_path: Path) -> None:
    def refusing(query: bytes) -> list[bytes]:
        return [failure(query, REFUSED)]

    with server_with_upstreams(tmp_path, refusing, silent, good) as (server, upstreams):
        upstreams[1].close()
        assert rdata_of(server.query_udp(QUERY)) == ["192.0.2.1"]
        with server.connect() as client:
            assert rdata_of(query_tcp(client, QUERY)[0]) == ["192.0.2.1"]


def test_refused_is_returned_if_no_upstream_has_a_better_response(tmp_path: Path) -> None:
    with server_with_upstreams(tmp_path, lambda query: [failure(query, REFUSED)]) as (server, _):
        assert server.query_udp(QUERY)[3] & 0x0F == REFUSED


def test_unresponsive_upstreams_cause_servfail_but_do_not_block_local_queries(tmp_path: Path) -> None:
    with server_with_upstreams(tmp_path, silent, silent, timeout_ms=300) as (server, upstreams):
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp_client:
            udp_client.settimeout(20)
            udp_client.connect((server.host, server.port))
            # Queries that are evicted by later ones fail at once; the rest fail after both servers have timed out.
            for number in range(IN_FLIGHT_MAX + 200):
                udp_client.send(DNSRecord.question(f"a{number}.example.com").pack())
                if number % 64 == 0:
                    assert rdata_of(server.query_udp(LOCAL_QUERY)) == ["10.32.0.1"]
            assert udp_client.recv(512)[3] & 0x0F == SERVFAIL
        begin = time.monotonic()
        assert server.query_udp(QUERY)[3] & 0x0F == SERVFAIL
        assert time.monotonic() - begin >= 0.25, "the failure follows an upstream's timeout"
        assert all(upstream.queries for upstream in upstreams)
        with server.connect() as client:
            assert query_tcp(client, QUERY)[0][3] & 0x0F == SERVFAIL


def test_equal_queries_beyond_the_limit_are_not_forwarded(tmp_path: Path) -> None:
    with (
        server_with_upstreams(tmp_path, silent) as (server, (upstream,)),
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client,
    ):
        client.settimeout(20)
        client.connect((server.host, server.port))
        for _ in range(DUPLICATES_MAX + 20):
            client.send(QUERY)
        for _ in range(20):
            assert client.recv(512)[3] & 0x0F == SERVFAIL
        assert len(upstream.queries) <= DUPLICATES_MAX


def test_pipelined_local_and_forwarded_tcp_queries_are_all_answered(tmp_path: Path) -> None:
    with server_with_upstreams(tmp_path, good) as (server, _), server.connect() as client:
        queries = [QUERY, LOCAL_QUERY] * 2 * WAITING_MAX
        responses = query_tcp(client, *(number.to_bytes(2) + query[2:] for number, query in enumerate(queries)))
        assert sorted(int.from_bytes(response[:2]) for response in responses) == list(range(len(queries)))
        assert all(len(rdata_of(response)) == 1 for response in responses)


def test_tcp_client_that_has_closed_its_half_gets_the_response(tmp_path: Path) -> None:
    def slow(query: bytes) -> list[bytes]:
        time.sleep(0.1)
        return good(query)

    with server_with_upstreams(tmp_path, slow) as (server, _), server.connect() as client:
        client.sendall(len(QUERY).to_bytes(2) + QUERY)
        client.shutdown(socket.SHUT_WR)
        with client.makefile("rb") as responses:
            assert rdata_of(responses.read()[2:]) == ["192.0.2.1"]


def test_upstream_response_with_the_wrong_id_or_question_is_ignored(tmp_path: Path) -> None:
    def spoofing(query: bytes) -> list[bytes]:
        wrong_id = bytes((query[0] ^ 1, *query[1:]))
        other = DNSRecord.question("examplE.org").pack()
        poison = DNSRecord.parse(wrong_id).reply(), DNSRecord.parse(query[:2] + other[2:]).reply()
        for reply in poison:
            reply.add_answer(RR("example.com", rdata=A("203.0.113.66")))
        return [b"", query[:2], *(reply.pack() for reply in poison), query, *good(query)]

    with server_with_upstreams(tmp_path, spoofing) as (server, _):
        for _ in range(4):
            assert rdata_of(server.query_udp(QUERY)) == ["192.0.2.1"]


def test_large_upstream_response_is_truncated_over_udp_and_complete_over_tcp(tmp_path: Path) -> None:
    with server_with_upstreams(tmp_path, large) as (server, _):
        response = server.query_udp(QUERY)
        assert len(response) <= UDP_SIZE_MIN
        assert DNSRecord.parse(response).header.tc
        with server.connect() as client:
            assert len(rdata_of(query_tcp(client, QUERY)[0])) == 100


def test_server_keeps_responding_after_a_malformed_upstream_response(tmp_path: Path) -> None:
    def garbage(query: bytes) -> list[bytes]:
        return [query[:2] + b"\x81\x80\0\1\0\1\0\0\0\0" + query[12:] + b"\xc0\x0c" + os.urandom(40)]

    with server_with_upstreams(tmp_path, garbage) as (server, _):
        assert server.query_udp(QUERY)[:2] == QUERY[:2]
        with server.connect() as client:
            assert query_tcp(client, QUERY)[0][:2] == QUERY[:2]
        assert rdata_of(server.query_udp(LOCAL_QUERY)) == ["10.32.0.1"]
