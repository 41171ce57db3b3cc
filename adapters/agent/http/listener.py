"""One HTTP listener, with limits on the number of connections and on the time that each may take.

A client that sends nothing, or half a request, is disconnected after a while. When all connections are in use, the one
that has been silent for longest is closed for the next client. So strangers can neither use up the agent's file
descriptors nor keep others out. Large answers are sent in pieces, as fast as the client reads. Each answer that waits
for slow clients is in memory once, and there are few of them.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import socket
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import NamedTuple
from urllib.parse import parse_qsl

from aiohttp import web
from aiohttp.http import HttpProcessingError

from adapters.agent.part import Handler, Row, StartError

BODY_SIZE_MAX = 256 * 1024
"""Bytes of a request, unless its route allows more."""
LIST_SIZE_MAX = 2 * 1024 * 1024
"""Bytes of a request that lists peers or policies: 4,096 names of the greatest length."""
FIELDS_MAX = 16_384
"""Parameters of a request. It is above the limits on peers and policies, whose own messages are more specific."""
URL_ENCODED = "application/x-www-form-urlencoded"
STRANGERS_MAX = 128
"""Connections to a listener that every local user can reach."""
ROOT_CONNECTIONS_MAX = 4_096
"""Connections at root's socket: requests wait there for containers, addresses and peers."""
FIRST_REQUEST_TIMEOUT_S = 10.0
"""For the first request to arrive whole."""
IDLE_S = 75.0
"""Between two requests on one connection; Prometheus asks once a minute at most."""
LOOK_S = 1.0
"""Between two checks for silent clients."""
BACKLOG = 64
"""Connections that the kernel keeps until we take them; as many are taken at once, before any is turned away."""
LARGE_SIZE = 256 * 1024
"""Bytes of an answer that goes out in pieces of this size."""
LARGE_MAX = 8
"""Large answers that one listener sends at the same time."""
LARGE_TIMEOUT_S = 120.0
"""For all of a large answer: 10 MB take a slow network that long."""
SOCKET_MODE = 0o600

BODY_METHODS = ("POST", "PUT", "PATCH")
"""Methods whose request bodies are read."""


class ControlError(StartError):
    """A listener cannot be opened; the text says why and what to do."""


class _Quiet(NamedTuple):
    """A client that has to say something."""

    since_s: float
    """Since when, on the monotonic clock."""
    due_s: float
    """Until when."""


class HttpListener:
    """One listener and its connections."""

    def __init__(
        self, routes: Sequence[Row], *, connections_max: int, clock_s: Callable[[], float] = time.monotonic
    ) -> None:
        """Serve these routes once it is open."""

        @web.middleware
        async def serve(request: web.Request, handler: Handler) -> web.StreamResponse:
            return await self._serve(request, handler)

        app = web.Application(client_max_size=BODY_SIZE_MAX, middlewares=[serve])
        for method, path, handler in routes:
            app.router.add_route(method, path, handler)
        logging.getLogger("aiohttp.server").addFilter(_is_our_fault)
        # Handlers end when their client goes away; that is how waiting is cancelled.
        self._runner = web.AppRunner(
            app, access_log=None, handler_cancellation=True, shutdown_timeout=1.0, keepalive_timeout=IDLE_S
        )
        self._connections_max = connections_max
        self._clock_s = clock_s
        self._quiet: dict[asyncio.BaseProtocol, _Quiet] = {}
        self._busy: dict[asyncio.BaseProtocol, None] = {}
        self._larges = 0
        self._server: asyncio.Server | None = None
        self._watch: asyncio.Task[None] | None = None

    @property
    def port(self) -> int:
        """Return the TCP port; differs from the wish only if that was 0."""
        assert self._server is not None, "the listener must be open"
        return int(self._server.sockets[0].getsockname()[1])

    async def open_tcp(self, address: str, option: str) -> None:
        """Listen on `host:port`. Raises: ControlError."""
        host, _, port = address.rpartition(":")
        try:
            await self._open(host=host.strip("[]"), port=int(port))
        except OSError as error:
            reason = os.strerror(error.errno).lower() if error.errno else str(error)
            hint = f"choose another with {option}"
            if error.errno == errno.EADDRINUSE:
                hint = f"find the process with 'ss -ltnp sport = :{port}', or {hint}"
            raise ControlError(f"cannot listen on {address}: {reason}; {hint}") from error

    async def open_socket(self, path: Path, option: str) -> None:
        """Listen on a unix socket that only root can open. Raises: ControlError."""
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            if path.is_socket():
                # Of an agent that was killed.
                path.unlink()
            # No other user may connect between the creation of the socket and the change of its mode.
            before = os.umask(0o777 & ~SOCKET_MODE)
            try:
                listener.bind(str(path))
            finally:
                os.umask(before)
            await self._open(sock=listener)
        except OSError as error:
            listener.close()
            raise ControlError(f"cannot create the socket {path}: {error.strerror or error}; see {option}") from error

    async def close(self) -> None:
        """Close all connections, after the answers that are being sent."""
        if self._server is not None:
            self._server.close()
        if self._watch is not None:
            self._watch.cancel()
        await self._runner.cleanup()

    async def _open(self, **where: object) -> None:
        await self._runner.setup()
        try:
            loop = asyncio.get_running_loop()
            # Any: either a host and a port, or a socket.
            self._server = await loop.create_server(self._come, backlog=BACKLOG, **where)  # type: ignore[call-overload]
        except OSError:
            await self._runner.cleanup()
            raise

    def _come(self) -> asyncio.BaseProtocol:
        """Take a connection; if there are too many, in place of another."""
        if len(self._quiet) + len(self._busy) >= self._connections_max:
            self._forget_closed()
        if len(self._quiet) + len(self._busy) >= self._connections_max:
            longest = next(iter(self._quiet), None)
            if longest is None:
                return _Full(self._connections_max)
            self._hang_up(longest)
        server = self._runner.server
        assert server is not None, "the listener must be open"
        protocol: asyncio.BaseProtocol = server()
        self._is_quiet(protocol, FIRST_REQUEST_TIMEOUT_S)
        return protocol

    async def _serve(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Answer a request; for as long its client is not silent."""
        protocol = request.protocol
        self._quiet.pop(protocol, None)
        self._busy[protocol] = None
        try:
            response = await handler(request)
            body = response.body if isinstance(response, web.Response) else None
            if isinstance(body, bytes) and len(body) > LARGE_SIZE:
                return await self._send_large(request, response, body)
            return response
        finally:
            del self._busy[protocol]
            self._is_quiet(protocol, IDLE_S)

    async def _send_large(self, request: web.Request, made: web.StreamResponse, body: bytes) -> web.StreamResponse:
        if self._larges >= LARGE_MAX:
            return web.Response(
                status=503, text=f"too many large responses in progress (limit {LARGE_MAX}); try again later\n"
            )
        self._larges += 1
        response = web.StreamResponse(status=made.status, headers=made.headers)
        response.content_length = len(body)
        try:
            async with asyncio.timeout(LARGE_TIMEOUT_S):
                await response.prepare(request)
                for begin in range(0, len(body), LARGE_SIZE):
                    await response.write(body[begin : begin + LARGE_SIZE])
                await response.write_eof()
        except TimeoutError:
            if request.transport is not None:
                request.transport.abort()
        finally:
            self._larges -= 1
        return response

    async def _look_after(self) -> None:
        """Close connections that have been silent for too long, until there are no more that could be."""
        while self._quiet:
            await asyncio.sleep(LOOK_S)
            self._forget_closed()
            now_s = self._clock_s()
            for protocol in [protocol for protocol, quiet in self._quiet.items() if quiet.due_s <= now_s]:
                self._hang_up(protocol)

    def _is_quiet(self, protocol: asyncio.BaseProtocol, timeout_s: float) -> None:
        now_s = self._clock_s()
        self._quiet[protocol] = _Quiet(now_s, now_s + timeout_s)
        if self._watch is None or self._watch.done():
            self._watch = asyncio.get_running_loop().create_task(self._look_after())

    def _forget_closed(self) -> None:
        server = self._runner.server
        there = {} if server is None else dict.fromkeys(server.connections)
        # The newest connection is not in this list yet.
        before_s = self._clock_s() - LOOK_S
        for protocol in [one for one, quiet in self._quiet.items() if one not in there and quiet.since_s < before_s]:
            del self._quiet[protocol]

    def _hang_up(self, protocol: asyncio.BaseProtocol) -> None:
        del self._quiet[protocol]
        transport = getattr(protocol, "transport", None)
        if transport is not None:
            transport.abort()


def _is_our_fault(record: logging.LogRecord) -> bool:
    """Say whether an error belongs into the log. A client that sends no valid HTTP is told so in its answer."""
    error = record.exc_info[1] if record.exc_info else None
    return not isinstance(error, HttpProcessingError | web.RequestPayloadError)


class _Full(asyncio.Protocol):
    """Closes a connection because all others are being answered."""

    def __init__(self, connections_max: int) -> None:
        self._text = f"too many concurrent requests (limit {connections_max}); try again later\n"

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.WriteTransport), "a stream connection has a writable transport"
        head = f"HTTP/1.1 503 Service Unavailable\r\nContent-Length: {len(self._text)}\r\nConnection: close\r\n\r\n"
        transport.write(f"{head}{self._text}".encode())
        transport.close()


async def parameters(request: web.Request, *, size_max: int = BODY_SIZE_MAX) -> dict[str, list[str]]:
    """Return the parameters of a request as Go's `FormValue` does: those of the body come before those of the query.

    Raises: web.HTTPException when the body has more than `size_max` bytes or `FIELDS_MAX` fields.
    """
    found: dict[str, list[str]] = {}
    body: Iterable[tuple[str, object]] = ()
    if request.method in BODY_METHODS and request.content_type == URL_ENCODED:
        # aiohttp's own parser stops at 1,000 fields, and not all supported versions can be told otherwise.
        text = (await request.clone(client_max_size=size_max).read()).decode(errors="replace").rstrip()
        if text.count("&") >= FIELDS_MAX:
            why = f"the request has more than {FIELDS_MAX} parameters; send them in several requests\n"
            raise web.HTTPBadRequest(text=why)
        body = parse_qsl(text, keep_blank_values=True)
    elif request.method in BODY_METHODS:
        body = (await request.post()).items()
    for name, value in (*body, *request.query.items()):
        # A file is no parameter.
        if isinstance(value, str):
            found.setdefault(name, []).append(value)
    return found
