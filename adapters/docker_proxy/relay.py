"""Relays one client connection to the Docker daemon: HTTP messages, then raw bytes if the connection is hijacked.

Data is streamed unchanged. A message is buffered only for the few requests that have an `Exchange` (`intercept.py`).
Each client connection has its own daemon connection, so a half-close, reset or disconnect can be propagated to the
other side.
"""

import asyncio
import contextlib
import json
from collections.abc import Awaitable, Callable
from typing import Protocol

from adapters.docker_proxy.buffered_socket import Stream
from adapters.shared.http_message import (
    CHUNKED,
    CLOSE,
    HTTP_2,
    Body,
    HeadError,
    Request,
    Response,
    head_end,
    read_request,
    read_response,
)
from adapters.shared.http_server import BodyTooLargeError, closing_response, discard_input, receive_body

MESSAGE_SIZE_MAX = 8 * 1024 * 1024
"""The maximum size of a buffered body, in bytes. Docker itself limits most to 4 MiB."""
AHEAD_SIZE_MAX = 64 * 1024
"""How many bytes of pipelined requests are read ahead before reading pauses."""
LOOK_S = 1.0
"""The interval between checks of whether the other side of a half-closed connection has disconnected."""


class Rejected(Exception):
    """The proxy responds to a request with an error of its own."""

    def __init__(self, status: int, message: str) -> None:
        """`message` is what Docker clients display."""
        super().__init__(message)
        self.status = status


class Disconnected(Exception):
    """One side has closed the connection or sent invalid data, so the relay stops."""


class Exchange(Protocol):
    """A handler that can rewrite the buffered body of one request, and of its response."""

    holds_response: bool
    """Whether the response is buffered and passed to `response`."""

    async def request(self, body: bytes) -> bytes:
        """Return the body to send to the daemon. Raises: Rejected."""

    async def response(self, status: int, body: bytes) -> bytes:
        """Return the body to send to the client. Raises: Rejected."""


Intercept = Callable[[Request], Exchange | None]
Connect = Callable[[], Awaitable[Stream]]


def error_response(status: int, message: str) -> bytes:
    """Return an error response in the daemon's format."""
    body = json.dumps({"message": message}).encode() + b"\n"
    return closing_response(status, "application/json", body)


class Relay:
    """The relay for one client connection."""

    def __init__(self, client: Stream, connect: Connect, intercept: Intercept, leaving: asyncio.Event) -> None:
        """`connect` opens a connection to the daemon.

        Once `leaving` is set, the connection is closed between requests, so the client reconnects to the new process.
        """
        self._leaving = leaving
        self._client = client
        self._connect = connect
        self._intercept = intercept
        self._daemon: Stream | None = None
        self._is_sent = False

    async def run(self) -> None:
        """Relay until either side disconnects, then close both connections."""
        try:
            while await self._relay_message():
                pass
            await self._linger()
        except Rejected as error:
            await self._send_error(error.status, str(error))
        except HeadError as error:
            await self._send_error(400, f"malformed request: {error}")
        except Disconnected, OSError:
            return
        finally:
            self._client.close()
            if self._daemon is not None:
                self._daemon.close()

    async def _send_error(self, status: int, message: str) -> None:
        with contextlib.suppress(OSError):
            await self._client.send(error_response(status, message))
            await self._linger()

    async def _linger(self) -> None:
        """Half-close and drain the client."""
        await self._client.end()
        await discard_input(self._client.receive)

    async def _relay_message(self) -> bool:
        """Relay one request and its response; return whether the connection can be reused."""
        raw = await self._next_head()
        if not raw:
            return False
        if raw == HTTP_2:
            # Docker 29 and later use gRPC for builds. Earlier daemons reject it, and clients fall back to HTTP/1.
            await (await self._connected()).send(raw)
            await self._relay_raw()
            return False
        request = read_request(raw)
        daemon = await self._connected()
        exchange = self._intercept(request)
        if exchange is not None:
            return await self._relay_intercepted(request, exchange)
        await daemon.send(request.head.raw)
        return await self._relay_duplex(request, request.length, None)

    async def _connected(self) -> Stream:
        """Return the connection to the daemon. Raises: Rejected."""
        if self._daemon is None:
            try:
                self._daemon = await self._connect()
            except OSError as error:
                raise Rejected(502, f"Cannot connect to the Docker daemon ({error}). Is it running?") from error
        return self._daemon

    async def _relay_intercepted(self, request: Request, exchange: Exchange) -> bool:
        assert self._daemon is not None, "connected before"
        if request.head.has_token(b"expect", b"100-continue"):
            await self._client.send(b"HTTP/1.1 100 Continue\r\n\r\n")
        before = await self._read_body(self._client, request.length)
        after = await exchange.request(before)
        is_same = after == before and request.length != CHUNKED
        await self._daemon.send((request.head.raw if is_same else request.head.with_length(len(after))) + after)
        return await self._relay_duplex(request, 0, exchange if exchange.holds_response else None)

    async def _relay_duplex(self, request: Request, length: int, exchange: Exchange | None) -> bool:
        """Stream the request body and the response concurrently, watching for a client disconnect."""
        self._is_sent = length == 0
        sending = asyncio.ensure_future(self._upload(length))
        responding = asyncio.ensure_future(self._relay_response(request, exchange))
        try:
            await asyncio.wait((sending, responding), return_when=asyncio.FIRST_COMPLETED)
            while not responding.done():
                # The daemon may keep streaming for long without noticing a disconnected client. Intercepted requests,
                # such as a container start, are completed regardless.
                if exchange is None and self._client.is_gone:
                    raise Disconnected
                await asyncio.wait([responding], timeout=LOOK_S)
            response = responding.result()
        finally:
            for task in (sending, responding):
                task.cancel()
            await asyncio.wait((sending, responding))
        if response.is_stream:
            await self._relay_raw()
            return False
        # The connection cannot be reused if the response arrived before the request was complete.
        return self._is_sent and request.head.keeps_open and response.head.keeps_open and response.length != CLOSE

    async def _upload(self, length: int) -> None:
        assert self._daemon is not None, "connected before"
        try:
            await self._copy(self._client, self._daemon, Body(length))
            self._is_sent = True
            ahead = b""
            try:
                while len(ahead) < AHEAD_SIZE_MAX:
                    data = await self._client.receive()
                    if not data:
                        # Propagate the half-close, so that the daemon cancels the request.
                        await self._daemon.end()
                        return
                    ahead += data
            finally:
                self._client.push_back(ahead)
        except OSError, Disconnected, HeadError:
            await self._daemon.end()

    async def _relay_response(self, request: Request, exchange: Exchange | None) -> Response:
        """Relay interim responses and the final response to the client; return the final one."""
        assert self._daemon is not None, "connected before"
        while True:
            try:
                raw = await self._read_head(self._daemon)
            except (OSError, Disconnected) as error:
                raise Rejected(
                    502, f"lost the connection to the Docker daemon: {str(error) or 'incomplete response'}"
                ) from error
            if not raw:
                raise Rejected(502, "the Docker daemon closed the connection without a response; is it restarting?")
            try:
                response = read_response(raw, request.method)
            except HeadError as error:
                raise Rejected(502, f"malformed response from the Docker daemon: {error}") from error
            if exchange is not None and not response.is_interim:
                await self._relay_intercepted_response(response, exchange)
                return response
            await self._client.send(raw)
            if response.is_stream:
                return response
            await self._copy(self._daemon, self._client, Body(response.length))
            if not response.is_interim:
                return response

    async def _relay_intercepted_response(self, response: Response, exchange: Exchange) -> None:
        assert self._daemon is not None, "connected before"
        before = await self._read_body(self._daemon, response.length)
        after = await exchange.response(response.status, before)
        if after == before and response.length >= 0:
            await self._client.send(response.head.raw + after)
        else:
            await self._client.send(response.head.with_length(len(after)) + after)

    async def _relay_raw(self) -> None:
        """Copy bytes in both directions until both sides have half-closed, or one of them has disconnected.

        The daemon keeps streaming to a half-closed client, and may never close its own side. Nor may a client:
        docker-py leaves the connection of a finished stream to the garbage collector.
        """
        assert self._daemon is not None, "connected before"
        upload = asyncio.ensure_future(self._copy_raw(self._client, self._daemon))
        download = asyncio.ensure_future(self._copy_raw(self._daemon, self._client))
        pending = [upload, download]
        sources = {upload: self._client, download: self._daemon}
        try:
            while pending and not any(task.done() and source.is_gone for task, source in sources.items()):
                pause_s = LOOK_S if len(pending) == 1 else None
                done, _ = await asyncio.wait(pending, timeout=pause_s, return_when=asyncio.FIRST_COMPLETED)
                for task in done:
                    task.result()
                    pending.remove(task)
        finally:
            for task in (upload, download):
                task.cancel()
            await asyncio.wait([upload, download])

    async def _copy_raw(self, source: Stream, sink: Stream) -> None:
        await self._copy(source, sink, Body(CLOSE))
        await sink.end()

    async def _copy(self, source: Stream, sink: Stream, body: Body) -> None:
        while not body.is_complete:
            data = await source.receive()
            if not data:
                if body.ends_with_connection:
                    return
                raise Disconnected
            size = body.take(data)
            if size < len(data):
                source.push_back(data[size:])
                data = data[:size]
            await sink.send(data)

    async def _read_body(self, source: Stream, length: int) -> bytes:
        """Read a complete body. Raises: Rejected if it is too long, Disconnected."""
        try:
            body, surplus = await receive_body(source.receive, length, MESSAGE_SIZE_MAX)
        except BodyTooLargeError as error:
            raise Rejected(413, str(error)) from error
        except EOFError as error:
            raise Disconnected from error
        source.push_back(surplus)
        return body

    async def _next_head(self) -> bytes:
        """Return the next request's head; empty when either side has closed the idle connection."""
        reading = asyncio.ensure_future(self._read_head(self._client))
        closing = None if self._daemon is None else asyncio.ensure_future(self._daemon.receive())
        leaving = asyncio.ensure_future(self._leaving.wait())
        tasks = tuple(task for task in (reading, closing, leaving) if task is not None)
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            return reading.result() if reading.done() else b""
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            if self._daemon is not None and closing and not closing.cancelled() and closing.exception() is None:
                self._daemon.push_back(closing.result())

    async def _read_head(self, source: Stream) -> bytes:
        """Read a message head, and push back what follows it; empty at end of stream."""
        buffer = b""
        while True:
            data = await source.receive()
            if not data:
                if buffer:
                    raise Disconnected
                return b""
            buffer += data
            end = head_end(buffer)
            if end:
                source.push_back(buffer[end:])
                return buffer[:end]
