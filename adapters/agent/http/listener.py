"""An HTTP listener with limits on the number of connections and on how long each may be idle.

A client that sends nothing, or an incomplete request, is disconnected after a timeout. At the connection limit, the
connection that has been idle longest is closed to admit a new one. Unprivileged clients therefore can neither exhaust
the agent's file descriptors nor lock out others. Large responses are streamed in chunks with backpressure, and only a
few may be in progress at a time, which bounds the memory that slow clients can hold. Health probes have reserved
connections, because a monitor takes a 503 for an outage.

Together with `request_scheduling`, this limits local users as follows:

- Connections per port: 128, of which 16 are reserved for `/healthz` and `/readyz`. At the limit, the client that has
  been idle longest is disconnected.
- Time to send a request: 10 seconds.
- Time spent on views, such as the status: A quarter of the agent's main thread for snapshots, and a quarter of one CPU
  for each queue. Concurrent requests for the same URL share one result.
- Waiting views: 16 different ones per queue. Further requests get status 503, and `weave` retries them for about two
  seconds.
- Template evaluation (`weave report -f`): 500,000 steps, about one second.
- Responses larger than 256 KiB: 8 at a time per port, for up to 2 minutes each.
"""

import asyncio
import errno
import logging
import os
import socket
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from aiohttp import web
from aiohttp.http import HttpProcessingError

from adapters.agent.http.request_scheduling import Busy
from adapters.agent.part import Handler, Row, StartError
from core.ordered_set import OrderedSet

BODY_SIZE_MAX = 256 * 1024
"""The maximum size of a request body in bytes, unless its route allows more."""
PUBLIC_CONNECTIONS_MAX = 128
"""The connection limit of a listener that any local user can reach."""
PROBE_CONNECTIONS = 16
"""How many of those are reserved for `PROBES`."""
PROBES = ("/healthz", "/readyz")
ROOT_CONNECTIONS_MAX = 4_096
"""The connection limit of the control socket, where requests wait for containers, addresses and peers."""
FIRST_REQUEST_TIMEOUT_S = 10.0
"""The timeout for receiving the first request in full."""
IDLE_S = 75.0
"""The keep-alive timeout. Prometheus usually scrapes at least once a minute."""
LOOK_S = 1.0
"""The interval between checks for idle connections."""
BACKLOG = 64
"""The listen backlog. This many connections are accepted at once, before any is rejected."""
LARGE_SIZE = 256 * 1024
"""Responses of more bytes than this are streamed in chunks of this size."""
LARGE_MAX = 8
"""The maximum number of concurrent large responses per TCP port."""
LARGE_TIMEOUT_S = 120.0
"""The timeout for sending a large response: 10 MB can take this long on a slow network."""
SOCKET_MODE = 0o600


class ControlError(StartError):
    """A listener cannot be opened; the message gives the reason and the remedy."""


class TooLarge(web.HTTPClientError):
    """Replaces aiohttp's response to a body that exceeds the limit."""

    status_code = 413

    def __init__(self, size_max: int) -> None:
        super().__init__(text=f"the request is too large (limit {size_max} bytes); shorten it, or send it in parts\n")


class _IdleTimer(NamedTuple):
    """The timer of an idle connection."""

    since_s: float
    """When it became idle, on the monotonic clock."""
    due_s: float
    """When it times out."""


class HttpListener:
    """One listener and its connections."""

    def __init__(
        self,
        routes: Sequence[Row],
        *,
        connections_max: int,
        reserved: int = 0,
        clock_s: Callable[[], float] = time.monotonic,
    ) -> None:
        """Create a listener that serves `routes` once it is opened. Only `PROBES` get `reserved` connections."""

        @web.middleware
        async def serve(request: web.Request, handler: Handler) -> web.StreamResponse:
            return await self._serve(request, handler)

        app = web.Application(client_max_size=BODY_SIZE_MAX, middlewares=[serve])
        # Unlike `add_route`, this serves HEAD wherever it serves GET.
        app.add_routes(web.route(*row) for row in routes)
        logging.getLogger("aiohttp.server").addFilter(_is_server_error)
        # Cancel a handler when its client disconnects, which also cancels its pending request to the replica.
        self._runner = web.AppRunner(
            app, access_log=None, handler_cancellation=True, shutdown_timeout=1.0, keepalive_timeout=IDLE_S
        )
        self._connections_max = connections_max
        self._requests_max = connections_max - reserved
        self._clock_s = clock_s
        self._idle: dict[asyncio.BaseProtocol, _IdleTimer] = {}
        self._busy: OrderedSet[asyncio.BaseProtocol] = OrderedSet()
        self._large_responses = 0
        self._server: asyncio.Server | None = None
        self._idle_task: asyncio.Task[None] | None = None

    @property
    def port(self) -> int:
        """The TCP port, which differs from the requested one only if that was 0."""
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
        """Listen on a Unix socket that only root can open. Raises: ControlError."""
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            if path.is_socket():
                # A stale socket, left by an agent that was killed.
                path.unlink()
            # No other user may connect between the creation of the socket and the change of its mode.
            old_umask = os.umask(0o777 & ~SOCKET_MODE)
            try:
                listener.bind(str(path))
            finally:
                os.umask(old_umask)
            await self._open(sock=listener)
        except OSError as error:
            listener.close()
            raise ControlError(f"cannot create the socket {path}: {error.strerror or error}; see {option}") from error

    async def close(self) -> None:
        """Close all connections, after finishing the responses in progress."""
        if self._server is not None:
            self._server.close()
        if self._idle_task is not None:
            self._idle_task.cancel()
        await self._runner.cleanup()

    async def _open(self, **where: object) -> None:
        await self._runner.setup()
        try:
            loop = asyncio.get_running_loop()
            # Any: either a host and a port, or a socket.
            self._server = await loop.create_server(self._accept, backlog=BACKLOG, **where)  # type: ignore[call-overload]
        except OSError:
            await self._runner.cleanup()
            raise

    def _accept(self) -> asyncio.BaseProtocol:
        """Accept a connection. At the limit, evict the longest idle one, or reject the new one if none is idle."""
        if len(self._idle) + len(self._busy) >= self._connections_max:
            self._forget_closed()
        if len(self._idle) + len(self._busy) >= self._connections_max:
            longest_idle = next(iter(self._idle), None)
            if longest_idle is None:
                return _Rejected(self._connections_max)
            self._abort(longest_idle)
        server = self._runner.server
        assert server is not None, "the listener must be open"
        protocol: asyncio.BaseProtocol = server()
        self._mark_idle(protocol, FIRST_REQUEST_TIMEOUT_S)
        return protocol

    async def _serve(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Handle a request. Its connection does not count as idle meanwhile."""
        protocol = request.protocol
        self._idle.pop(protocol, None)
        self._busy.add(protocol)
        try:
            if len(self._busy) > self._requests_max and request.path not in PROBES:
                raise Busy(self._requests_max)
            response = await handler(request)
            body = response.body if isinstance(response, web.Response) else None
            if isinstance(body, bytes) and len(body) > LARGE_SIZE and request.method != "HEAD":
                return await self._send_large(request, response, body)
            return response
        except Busy as error:
            return web.Response(status=503, text=f"{error}\n", headers={"Retry-After": "1"})
        except web.HTTPRequestEntityTooLarge as error:
            raise TooLarge(BODY_SIZE_MAX) from error
        except web.RequestPayloadError as error:
            raise web.HTTPBadRequest(text="the request body does not match its encoding or length\n") from error
        finally:
            self._busy.remove(protocol)
            self._mark_idle(protocol, IDLE_S)

    async def _send_large(self, request: web.Request, original: web.StreamResponse, body: bytes) -> web.StreamResponse:
        if self._large_responses >= LARGE_MAX and not is_from_root(request) and request.path not in PROBES:
            return web.Response(
                status=503, text=f"too many large responses in progress (limit {LARGE_MAX}); try again later\n"
            )
        self._large_responses += 1
        response = web.StreamResponse(status=original.status, headers=original.headers)
        response.content_length = len(body)
        try:
            async with asyncio.timeout(LARGE_TIMEOUT_S):
                await response.prepare(request)
                for begin in range(0, len(body), LARGE_SIZE):
                    await response.write(body[begin : begin + LARGE_SIZE])
                await response.write_eof()
        except TimeoutError, ConnectionError:
            if request.transport is not None:
                request.transport.abort()
        finally:
            self._large_responses -= 1
        return response

    async def _close_idle(self) -> None:
        """Close connections whose idle timeout has expired, for as long as there are idle connections."""
        while self._idle:
            await asyncio.sleep(LOOK_S)
            self._forget_closed()
            now_s = self._clock_s()
            for protocol in [protocol for protocol, timer in self._idle.items() if timer.due_s <= now_s]:
                self._abort(protocol)

    def _mark_idle(self, protocol: asyncio.BaseProtocol, timeout_s: float) -> None:
        now_s = self._clock_s()
        self._idle[protocol] = _IdleTimer(now_s, now_s + timeout_s)
        if self._idle_task is None or self._idle_task.done():
            self._idle_task = asyncio.get_running_loop().create_task(self._close_idle())

    def _forget_closed(self) -> None:
        server = self._runner.server
        open_connections = {} if server is None else dict.fromkeys(server.connections)
        # The newest connection is not in this list yet.
        before_s = self._clock_s() - LOOK_S
        for protocol in [
            protocol
            for protocol, timer in self._idle.items()
            if protocol not in open_connections and timer.since_s < before_s
        ]:
            del self._idle[protocol]

    def _abort(self, protocol: asyncio.BaseProtocol) -> None:
        del self._idle[protocol]
        transport = getattr(protocol, "transport", None)
        if transport is not None:
            transport.abort()


def is_from_root(request: web.Request) -> bool:
    """Return whether a request has arrived on a Unix socket, which only root can open."""
    sock = request.get_extra_info("socket")
    return sock is not None and sock.family == socket.AF_UNIX


def _is_server_error(record: logging.LogRecord) -> bool:
    """Return whether an error should be logged. Invalid HTTP from a client is reported only in the response."""
    error = record.exc_info[1] if record.exc_info else None
    return not isinstance(error, HttpProcessingError | web.RequestPayloadError)


class _Rejected(asyncio.Protocol):
    """Responds with 503 and closes the connection, because all others are busy."""

    def __init__(self, connections_max: int) -> None:
        self._text = f"too many concurrent requests (limit {connections_max}); try again later\n"

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.WriteTransport), "a stream connection has a writable transport"
        head = f"HTTP/1.1 503 Service Unavailable\r\nContent-Length: {len(self._text)}\r\nConnection: close\r\n\r\n"
        transport.write(f"{head}{self._text}".encode())
        transport.close()
