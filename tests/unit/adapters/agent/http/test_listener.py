"""Tests the HTTP listener's connection limits and timeouts against idle, slow and malformed clients."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest
from aiohttp import web

from adapters.agent.http import listener as limits
from adapters.agent.http.listener import LARGE_SIZE, HttpListener

MAX = 20
Connect = Callable[[str], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]


class Clock:
    now_s = 1000.0
    waiting_requests = 0
    """The number of requests that have reached `/waits`."""

    def __call__(self) -> float:
        return self.now_s


def with_listener(scenario: Callable[[Connect, Clock, asyncio.Event], Awaitable[None]]) -> None:
    """Serve up to `MAX` clients: `/` responds at once, `/waits` once the event is set, `/large` with a large body."""

    async def run() -> None:
        release, clock = asyncio.Event(), Clock()

        async def here(_request: web.Request) -> web.Response:
            return web.Response(text="here")

        async def waits(_request: web.Request) -> web.Response:
            clock.waiting_requests += 1
            await release.wait()
            return web.Response(text="done")

        async def large(_request: web.Request) -> web.Response:
            return web.Response(body=b"x" * LARGE_SIZE * 40)

        listener = HttpListener(
            [("GET", "/", here), ("GET", "/waits", waits), ("GET", "/large", large)], connections_max=MAX, clock_s=clock
        )
        await listener.open_tcp("127.0.0.1:0", "--http-addr")
        assert listener.port

        async def connect(text: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
            reader, writer = await asyncio.open_connection("127.0.0.1", listener.port)
            writer.write(text.encode())
            return reader, writer

        try:
            await asyncio.wait_for(scenario(connect, clock, release), 60)
        finally:
            await listener.close()

    asyncio.run(run())


def get(path: str) -> str:
    return f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n"


async def is_closed(reader: asyncio.StreamReader) -> bool:
    try:
        return await reader.read(1) == b""
    except ConnectionError:
        return True


@pytest.mark.parametrize("text", ["", "GET / HTTP/1.1\r\nHost: loc"])
def test_idle_connections_are_evicted_at_the_connection_limit(text: str) -> None:
    async def scenario(connect: Connect, _clock: Clock, _release: asyncio.Event) -> None:
        idle = [await connect(text) for _ in range(MAX * 3)]
        reader, _ = await connect(get("/"))
        assert await reader.readline() == b"HTTP/1.1 200 OK\r\n"
        assert await is_closed(idle[0][0])
        for _, writer in idle:
            writer.close()

    with_listener(scenario)


def test_incomplete_requests_and_idle_keep_alive_connections_time_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LOOK_S", 0.01)

    async def scenario(connect: Connect, clock: Clock, _release: asyncio.Event) -> None:
        incomplete, _ = await connect("GET / HTTP/1.1\r\nHost: loc")
        served, served_writer = await connect(get("/"))
        assert await served.readuntil(b"here")
        clock.now_s += limits.FIRST_REQUEST_TIMEOUT_S
        assert await is_closed(incomplete)
        served_writer.write(get("/").encode())
        assert await served.readuntil(b"here"), "a keep-alive connection can be reused"
        clock.now_s += limits.IDLE_S
        assert await is_closed(served)

    with_listener(scenario)


def test_active_requests_are_not_evicted_and_a_new_client_gets_503() -> None:
    async def scenario(connect: Connect, clock: Clock, release: asyncio.Event) -> None:
        waiting = [await connect(get("/waits")) for _ in range(MAX)]
        while clock.waiting_requests < MAX:
            await asyncio.sleep(0.001)
        reader, _ = await connect(get("/"))
        assert await reader.readline() == b"HTTP/1.1 503 Service Unavailable\r\n"
        release.set()
        for reader, _ in waiting:
            assert await reader.readuntil(b"done")

    with_listener(scenario)


def test_large_response_gets_503_while_too_many_are_unread(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LARGE_MAX", 2)

    async def scenario(connect: Connect, _clock: Clock, _release: asyncio.Event) -> None:
        slow = [await connect(get("/large")) for _ in range(2)]
        for reader, _ in slow:
            assert await reader.readline() == b"HTTP/1.1 200 OK\r\n"
        reader, _ = await connect(get("/large"))
        assert await reader.readline() == b"HTTP/1.1 503 Service Unavailable\r\n"
        reader, _ = slow[0]
        await reader.readuntil(b"\r\n\r\n")
        assert await reader.readexactly(LARGE_SIZE * 40) == b"x" * LARGE_SIZE * 40

    with_listener(scenario)


@pytest.mark.parametrize(
    "head",
    [f"GET /{'a' * 9000} HTTP/1.1", f"GET / HTTP/1.1\r\nCookie: {'a' * 9000}", "GET / HTTP/1.1\r\nContent-Length: x"],
    ids=["long line", "long header", "bad header"],
)
def test_a_bad_request_is_refused_without_a_traceback(head: str, caplog: pytest.LogCaptureFixture) -> None:
    async def scenario(connect: Connect, _clock: Clock, _release: asyncio.Event) -> None:
        reader, writer = await connect(f"{head}\r\n\r\n")
        assert b" 400 " in await reader.readline()
        writer.close()

    with_listener(scenario)
    assert caplog.text == ""
