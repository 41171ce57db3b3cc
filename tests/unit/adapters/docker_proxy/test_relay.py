"""Tests that the proxy relays bytes between a fake client and a fake daemon unchanged, promptly and both ways."""

import asyncio
import json
import os
import socket
from collections.abc import Awaitable, Callable

import pytest

from adapters.docker_proxy.buffered_socket import Stream
from adapters.docker_proxy.relay import MESSAGE_SIZE_MAX, Exchange, Rejected, Relay
from adapters.shared.http_message import Request
from tests.support.timeouts import UNIT_TIMEOUT_S

PING = b"HEAD /_ping HTTP/1.1\r\nHost: d\r\n\r\n"
PONG = b"HTTP/1.1 200 OK\r\nApi-Version: 1.41\r\nContent-Length: 0\r\n\r\n"
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
UPGRADE = (
    b"POST /v1.41/containers/a/attach HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 0\r\n\r\n"
)


class RelaySockets:
    """The client-side and daemon-side sockets of one relay."""

    def __init__(self, intercept: Callable[[Request], Exchange | None]) -> None:
        pairs = [socket.socketpair() for _ in range(2)]
        for sock in (sock for pair in pairs for sock in pair):
            sock.setblocking(False)
        self.client, self.daemon = pairs[0][0], pairs[1][1]
        self._loop = asyncio.get_running_loop()

        async def connect() -> Stream:
            return Stream(pairs[1][0])

        self.draining = asyncio.Event()
        relay = Relay(Stream(pairs[0][1]), connect, intercept, self.draining)
        self.done = asyncio.ensure_future(relay.run())

    async def expect(self, sock: socket.socket, data: bytes) -> None:
        received = b""
        while len(received) < len(data):
            chunk = await self._loop.sock_recv(sock, len(data) - len(received))
            assert chunk, f"ended after {received!r}"
            received += chunk
        assert received == data

    async def expect_eof(self, sock: socket.socket) -> None:
        assert await self._loop.sock_recv(sock, 1) == b""

    async def send(self, sock: socket.socket, data: bytes) -> None:
        await self._loop.sock_sendall(sock, data)

    async def read_to_eof(self, sock: socket.socket) -> bytes:
        received = b""
        while chunk := await self._loop.sock_recv(sock, 65536):
            received += chunk
        return received


def run(
    test: Callable[[RelaySockets], Awaitable[None]], intercept: Callable[[Request], Exchange | None] | None = None
) -> None:
    async def main() -> None:
        sockets = RelaySockets(intercept or (lambda _: None))
        async with asyncio.timeout(UNIT_TIMEOUT_S):
            await test(sockets)
            sockets.client.close()
            sockets.daemon.close()
            await sockets.done

    asyncio.run(main())


def test_keep_alive_connection_relays_successive_requests() -> None:
    async def test(sockets: RelaySockets) -> None:
        for _ in range(3):
            await sockets.send(sockets.client, PING)
            await sockets.expect(sockets.daemon, PING)
            await sockets.send(sockets.daemon, PONG)
            await sockets.expect(sockets.client, PONG)
        sockets.daemon.shutdown(socket.SHUT_WR)
        await sockets.expect_eof(sockets.client)

    run(test)


def test_request_and_response_are_relayed_when_split_at_any_byte() -> None:
    request = b"PUT /v1.41/containers/a/files HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n"
    response = b"HTTP/1.1 100 Continue\r\n\r\n" + CHUNKED + b"2\r\nok\r\n0\r\n\r\n"

    async def test(sockets: RelaySockets) -> None:
        for offset in range(1, max(len(request), len(response))):
            for source, sink, data in (
                (sockets.client, sockets.daemon, request),
                (sockets.daemon, sockets.client, response),
            ):
                await sockets.send(source, data[:offset])
                await asyncio.sleep(0)
                await sockets.send(source, data[offset:])
                await sockets.expect(sink, data)

    run(test)


def test_http2_connection_is_relayed_unmodified() -> None:
    preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

    async def test(sockets: RelaySockets) -> None:
        for _ in range(2):
            await sockets.send(sockets.client, preface)
            await sockets.expect(sockets.daemon, preface)
            await sockets.send(sockets.daemon, b"\0\0\0\4\0\0\0\0\0")
            await sockets.expect(sockets.client, b"\0\0\0\4\0\0\0\0\0")
        sockets.client.shutdown(socket.SHUT_WR)
        await sockets.expect_eof(sockets.daemon)

    run(test)


def test_chunks_are_relayed_unbuffered_and_client_close_reaches_the_daemon() -> None:
    async def test(sockets: RelaySockets) -> None:
        request = b"POST /containers/a/wait?condition=next-exit HTTP/1.1\r\n\r\n"
        await sockets.send(sockets.client, request)
        await sockets.expect(sockets.daemon, request)
        await sockets.send(sockets.daemon, CHUNKED)
        await sockets.expect(sockets.client, CHUNKED)
        await sockets.send(sockets.daemon, b"1\r\nx\r\n")
        await sockets.expect(sockets.client, b"1\r\nx\r\n")
        sockets.client.close()
        await sockets.expect_eof(sockets.daemon)

    run(test)


@pytest.mark.parametrize(
    "raw_response",
    [
        b"HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Type: application/vnd.docker.raw-stream\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Type: application/vnd.docker.multiplexed-stream\r\n\r\n",
    ],
)
def test_hijacked_connection_is_bidirectional_and_supports_half_close(raw_response: bytes) -> None:
    async def test(sockets: RelaySockets) -> None:
        # Input that the client sends before the upgrade response must not be lost.
        await sockets.send(sockets.client, UPGRADE + b"early")
        await sockets.expect(sockets.daemon, UPGRADE)
        await sockets.send(sockets.daemon, raw_response + b"\x01\x00\x00")
        await sockets.expect(sockets.client, raw_response + b"\x01\x00\x00")
        await sockets.expect(sockets.daemon, b"early")
        await sockets.send(sockets.client, b"GET / HTTP/9.9\r\n\r\n")
        sockets.client.shutdown(socket.SHUT_WR)
        await sockets.expect(sockets.daemon, b"GET / HTTP/9.9\r\n\r\n")
        await sockets.expect_eof(sockets.daemon)
        await sockets.send(sockets.daemon, b"still")
        sockets.daemon.shutdown(socket.SHUT_WR)
        await sockets.expect(sockets.client, b"still")
        await sockets.expect_eof(sockets.client)

    run(test)


@pytest.mark.parametrize("is_client_first", [True, False])
def test_hijacked_connection_ends_when_one_side_closes_although_the_other_stays_open(is_client_first: bool) -> None:
    async def test(sockets: RelaySockets) -> None:
        response = b"HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n"
        await sockets.send(sockets.client, UPGRADE)
        await sockets.expect(sockets.daemon, UPGRADE)
        await sockets.send(sockets.daemon, response)
        await sockets.expect(sockets.client, response)
        closing, other = (sockets.client, sockets.daemon) if is_client_first else (sockets.daemon, sockets.client)
        closing.shutdown(socket.SHUT_WR)
        await sockets.expect_eof(other)
        await sockets.send(other, b"still")
        await sockets.expect(closing, b"still")
        closing.close()
        await sockets.done

    run(test)


@pytest.mark.parametrize("partial_response", [b"", CHUNKED + b"1\r\na\r\n"])
def test_relay_exits_if_the_client_disconnects_before_the_response_ends(partial_response: bytes) -> None:
    async def test(sockets: RelaySockets) -> None:
        await sockets.send(sockets.client, PING.replace(b"HEAD", b"GET"))
        await sockets.expect(sockets.daemon, PING.replace(b"HEAD", b"GET"))
        await sockets.send(sockets.daemon, partial_response)
        await sockets.expect(sockets.client, partial_response)
        sockets.client.close()
        await sockets.done

    run(test)


def test_draining_relay_closes_a_connection_that_has_sent_no_request() -> None:
    async def test(sockets: RelaySockets) -> None:
        await asyncio.sleep(0)
        sockets.draining.set()
        await sockets.expect_eof(sockets.client)

    run(test)


def test_close_delimited_response_body_is_relayed() -> None:
    async def test(sockets: RelaySockets) -> None:
        await sockets.send(sockets.client, b"GET /a HTTP/1.0\r\n\r\n")
        await sockets.expect(sockets.daemon, b"GET /a HTTP/1.0\r\n\r\n")
        await sockets.send(sockets.daemon, b"HTTP/1.0 200 OK\r\n\r\nbody")
        sockets.daemon.close()
        assert await sockets.read_to_eof(sockets.client) == b"HTTP/1.0 200 OK\r\n\r\nbody"

    run(test)


def test_large_bodies_are_relayed_both_ways_and_the_connection_is_reusable() -> None:
    data = os.urandom(1_000_000)
    body = b"%x\r\n%s\r\n" % (len(data), data) * 8 + b"0\r\n\r\n"
    request = b"POST /v1.52/build HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n"

    async def test(sockets: RelaySockets) -> None:
        for source, sink, head in (
            (sockets.client, sockets.daemon, request),
            (sockets.daemon, sockets.client, CHUNKED),
        ):
            await asyncio.gather(sockets.send(source, head + body), sockets.expect(sink, head + body))
        await sockets.send(sockets.client, PING)
        await sockets.expect(sockets.daemon, PING)

    run(test)


def test_client_disconnect_during_a_large_response_closes_the_daemon_connection() -> None:
    async def test(sockets: RelaySockets) -> None:
        await sockets.send(sockets.client, b"GET /images/get HTTP/1.1\r\n\r\n")
        await sockets.expect(sockets.daemon, b"GET /images/get HTTP/1.1\r\n\r\n")
        head = b"HTTP/1.1 200 OK\r\nContent-Length: 100000000\r\n\r\n"
        await sockets.send(sockets.daemon, head)
        await sockets.expect(sockets.client, head)
        sockets.client.close()
        with pytest.raises((BrokenPipeError, ConnectionResetError)):
            # This is more than the socket buffers in between can hold.
            await sockets.send(sockets.daemon, bytes(10_000_000))
        await sockets.done

    run(test)


def test_client_that_does_not_read_applies_backpressure_to_the_daemon() -> None:
    async def test(sockets: RelaySockets) -> None:
        await sockets.send(sockets.client, b"GET /images/json HTTP/1.1\r\n\r\n")
        await sockets.expect(sockets.daemon, b"GET /images/json HTTP/1.1\r\n\r\n")
        await sockets.send(sockets.daemon, b"HTTP/1.1 200 OK\r\nContent-Length: 100000000\r\n\r\n")
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1):
                await sockets.send(sockets.daemon, bytes(100_000_000))

    run(test)


@pytest.mark.parametrize(
    ("data", "status"),
    [
        (b"GET / HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n", b"400"),
        (b"\x16\x03\x01\r\n\r\n", b"400"),
        (b"GET / HTTP/1.1\r\n" + b"a: b\r\n" * 20_000, b"400"),
    ],
)
def test_malformed_request_is_rejected_by_the_proxy_with_400(data: bytes, status: bytes) -> None:
    async def test(sockets: RelaySockets) -> None:
        await sockets.send(sockets.client, data)
        sockets.client.shutdown(socket.SHUT_WR)
        response = await sockets.read_to_eof(sockets.client)
        assert response.startswith(b"HTTP/1.1 " + status)
        assert "malformed" in json.loads(response.partition(b"\r\n\r\n")[2])["message"]

    run(test)


class UppercaseInterceptor:
    """An interceptor that uppercases requests, prefixes responses with their status, and rejects the body `no`."""

    holds_response = True

    async def request(self, body: bytes) -> bytes:
        if body == b"no":
            raise Rejected(404, "no such thing")
        return body.upper() + b"!"

    async def response(self, status: int, body: bytes) -> bytes:
        return str(status).encode() + body


@pytest.mark.parametrize(
    "framing", [b"Content-Length: 3\r\n\r\nabc", b"Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n"]
)
def test_intercepted_message_is_rewritten_with_a_new_content_length(framing: bytes) -> None:
    async def test(sockets: RelaySockets) -> None:
        await sockets.send(sockets.client, b"POST /containers/create HTTP/1.1\r\n" + framing + PING)
        await sockets.expect(sockets.daemon, b"POST /containers/create HTTP/1.1\r\nContent-Length: 4\r\n\r\nABC!")
        await sockets.send(sockets.daemon, CHUNKED + b"2\r\nok\r\n0\r\n\r\n")
        await sockets.expect(sockets.client, b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n200ok")

    run(test, lambda request: UppercaseInterceptor() if request.path == "/containers/create" else None)


@pytest.mark.parametrize(
    ("head", "body", "status"),
    [(b"Content-Length: 2", b"no", b"404"), (b"Content-Length: %d" % (MESSAGE_SIZE_MAX + 1), None, b"413")],
)
def test_rejected_or_oversized_intercepted_request_gets_an_http_error(
    head: bytes, body: bytes | None, status: bytes
) -> None:
    async def test(sockets: RelaySockets) -> None:
        sending = asyncio.ensure_future(
            sockets.send(
                sockets.client, b"POST / HTTP/1.1\r\n%s\r\n\r\n%s" % (head, body or bytes(MESSAGE_SIZE_MAX + 1))
            )
        )
        response = await sockets.read_to_eof(sockets.client)
        sending.cancel()
        assert response.startswith(b"HTTP/1.1 " + status)

    run(test, lambda _: UppercaseInterceptor())
