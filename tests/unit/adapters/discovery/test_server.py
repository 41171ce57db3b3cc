"""Tests that the discovery socket keeps serving others while a client is slow or faulty."""

import asyncio
import socket
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from adapters.discovery.api import Catalogue, event
from adapters.discovery.server import CONNECTIONS_MAX, HEAD_SIZE_MAX, Server
from tests.support.timeouts import TIMEOUT_S

Client = tuple[asyncio.StreamReader, asyncio.StreamWriter]
Send = Callable[[bytes], Awaitable[Client]]
PING, EVENTS = b"GET /_ping HTTP/1.0\r\n\r\n", b"GET /v1.44/events HTTP/1.1\r\n\r\n"


def serve(path: Path, test: Callable[[Server, Send], Awaitable[None]]) -> None:
    clients: list[Client] = []

    async def send(request: bytes) -> Client:
        clients.append(await asyncio.open_unix_connection(path / "s"))
        clients[-1][1].write(request)
        return clients[-1]

    async def run() -> None:
        server = Server(Catalogue())
        with socket.create_server(str(path / "s"), family=socket.AF_UNIX) as listener:
            await server.start(listener)
            async with asyncio.timeout(TIMEOUT_S):
                await test(server, send)
            await server.close(has_successor=False)
        for _, writer in clients:
            writer.close()

    asyncio.run(run())


@pytest.mark.parametrize(
    ("request_bytes", "status"),
    [
        (b"nonsense\r\n\r\n", b"400"),
        (b"GET /" + b"a" * 2 * HEAD_SIZE_MAX, b"400"),
        (b"POST /containers/create HTTP/1.1\r\nContent-Length: 2\r\n\r\n{}", b"405"),
    ],
    ids=["malformed", "long", "post"],
)
def test_bad_request_gets_an_error_and_is_disconnected(tmp_path: Path, request_bytes: bytes, status: bytes) -> None:
    async def test(_server: Server, send: Send) -> None:
        response = await (await send(request_bytes))[0].read()
        assert response.split()[1] == status
        assert b'{"message": ' in response

    serve(tmp_path, test)


def test_leaked_connections_displace_neither_new_clients_nor_event_streams(tmp_path: Path) -> None:
    async def test(server: Server, send: Send) -> None:
        stream, _ = await send(EVENTS)
        await stream.readuntil(b'"Action": "start"')
        leaked = [await send(b"") for _ in range(CONNECTIONS_MAX)]
        assert (await (await send(PING))[0].read()).endswith(b"\r\n\r\nOK")
        assert await leaked[0][0].read() == b""
        server.publish([event("die")])
        await stream.readuntil(b'"Action": "die"')

    serve(tmp_path, test)


def test_stream_that_is_not_read_is_closed(tmp_path: Path) -> None:
    async def test(server: Server, send: Send) -> None:
        stream, _ = await send(EVENTS)
        await stream.readuntil(b'"Action": "start"')
        for _ in range(10_000):
            server.publish([event("die")])
        assert (await stream.read()).count(b'"Action"') < 5_000

    serve(tmp_path, test)
