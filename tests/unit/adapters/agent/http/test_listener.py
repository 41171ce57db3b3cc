"""Tests the HTTP listener's connection limits and timeouts against idle, slow and malformed clients."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable

import pytest
from aiohttp import web

from adapters.agent.http import listener as limits
from adapters.agent.http.listener import LARGE_SIZE, HttpListener
from adapters.agent.http.request_scheduling import REST, Shared

MAX = 20
Talk = Callable[[str], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]


class Clock:
    now_s = 1000.0
    heard = 0
    """The number of requests that have reached `/waits`."""

    def __call__(self) -> float:
        return self.now_s


def with_door(look: Callable[[Talk, Clock, asyncio.Event], Awaitable[None]]) -> None:
    """Serve up to `MAX` clients: `/` responds at once, `/waits` once the event is set, `/large` with a large body."""

    async def run() -> None:
        go_on, clock = asyncio.Event(), Clock()

        async def here(_request: web.Request) -> web.Response:
            return web.Response(text="here")

        async def waits(_request: web.Request) -> web.Response:
            clock.heard += 1
            await go_on.wait()
            return web.Response(text="done")

        async def large(_request: web.Request) -> web.Response:
            return web.Response(body=b"x" * LARGE_SIZE * 40)

        door = HttpListener(
            [("GET", "/", here), ("GET", "/waits", waits), ("GET", "/large", large)], connections_max=MAX, clock_s=clock
        )
        await door.open_tcp("127.0.0.1:0", "--http-addr")
        assert door.port

        async def talk(text: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
            reader, writer = await asyncio.open_connection("127.0.0.1", door.port)
            writer.write(text.encode())
            return reader, writer

        try:
            await asyncio.wait_for(look(talk, clock, go_on), 60)
        finally:
            await door.close()

    asyncio.run(run())


def get(path: str) -> str:
    return f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n"


async def is_hung_up(reader: asyncio.StreamReader) -> bool:
    try:
        return await reader.read(1) == b""
    except ConnectionError:
        return True


@pytest.mark.parametrize("text", ["", "GET / HTTP/1.1\r\nHost: loc"])
def test_idle_connections_are_evicted_at_the_connection_limit(text: str) -> None:
    async def look(talk: Talk, _clock: Clock, _go_on: asyncio.Event) -> None:
        silent = [await talk(text) for _ in range(MAX * 3)]
        reader, _ = await talk(get("/"))
        assert await reader.readline() == b"HTTP/1.1 200 OK\r\n"
        assert await is_hung_up(silent[0][0])
        for _, writer in silent:
            writer.close()

    with_door(look)


def test_incomplete_requests_and_idle_keep_alive_connections_time_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LOOK_S", 0.01)

    async def look(talk: Talk, clock: Clock, _go_on: asyncio.Event) -> None:
        half, _ = await talk("GET / HTTP/1.1\r\nHost: loc")
        served, its_writer = await talk(get("/"))
        assert await served.readuntil(b"here")
        clock.now_s += limits.FIRST_REQUEST_TIMEOUT_S
        assert await is_hung_up(half)
        its_writer.write(get("/").encode())
        assert await served.readuntil(b"here"), "who has asked may ask again"
        clock.now_s += limits.IDLE_S
        assert await is_hung_up(served)

    with_door(look)


def test_active_requests_are_not_evicted_and_a_new_client_gets_503() -> None:
    async def look(talk: Talk, clock: Clock, go_on: asyncio.Event) -> None:
        waiting = [await talk(get("/waits")) for _ in range(MAX)]
        while clock.heard < MAX:
            await asyncio.sleep(0.001)
        reader, _ = await talk(get("/"))
        assert await reader.readline() == b"HTTP/1.1 503 Service Unavailable\r\n"
        go_on.set()
        for reader, _ in waiting:
            assert await reader.readuntil(b"done")

    with_door(look)


def test_large_response_gets_503_while_too_many_are_unread(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LARGE_MAX", 2)

    async def look(talk: Talk, _clock: Clock, _go_on: asyncio.Event) -> None:
        slow = [await talk(get("/large")) for _ in range(2)]
        for reader, _ in slow:
            assert await reader.readline() == b"HTTP/1.1 200 OK\r\n"
        reader, _ = await talk(get("/large"))
        assert await reader.readline() == b"HTTP/1.1 503 Service Unavailable\r\n"
        reader, _ = slow[0]
        await reader.readuntil(b"\r\n\r\n")
        assert await reader.readexactly(LARGE_SIZE * 40) == b"x" * LARGE_SIZE * 40

    with_door(look)


def test_concurrent_requests_share_one_read_and_reads_are_rate_limited() -> None:
    readings: list[int] = []

    async def read() -> int:
        readings.append(len(readings))
        # Simulate the time that the status of a large network takes.
        time.sleep(0.01)
        return readings[-1]

    async def run() -> None:
        shared = Shared(read)
        assert await asyncio.gather(*[shared.get() for _ in range(100)]) == [0] * 100
        begin_s = time.monotonic()
        assert await shared.get() == 1, "what was read before the question is no answer"
        assert time.monotonic() - begin_s > 0.01 * REST * 0.9

    asyncio.run(run())


@pytest.mark.parametrize(
    "head",
    [f"GET /{'a' * 9000} HTTP/1.1", f"GET / HTTP/1.1\r\nCookie: {'a' * 9000}", "GET / HTTP/1.1\r\nContent-Length: x"],
    ids=["long line", "long header", "bad header"],
)
def test_a_bad_request_is_refused_without_a_traceback(head: str, caplog: pytest.LogCaptureFixture) -> None:
    async def look(talk: Talk, _clock: Clock, _go_on: asyncio.Event) -> None:
        reader, writer = await talk(f"{head}\r\n\r\n")
        assert b" 400 " in await reader.readline()
        writer.close()

    with_door(look)
    assert caplog.text == ""
