"""The HTTP server of the discovery socket, which limits what a slow or faulty client can use.

When there are too many connections, the one that has been idle longest is closed, so a client that leaks connections
cannot lock out the others. Clients reconnect by themselves, and list the containers again when their event stream ends.
"""

import asyncio
import contextlib
import socket
from collections.abc import Sequence

from adapters.discovery.api import API_VERSION, EVENTS, Catalogue, Response, error, event, route_of
from adapters.shared.http_message import HeadError
from adapters.shared.http_server import receive_request, response_head
from core.ordered_set import OrderedSet

CONNECTIONS_MAX, STREAMS_MAX = 64, 64
"""The limits of ordinary connections and of event streams. A reverse proxy has one or two of each."""
HEAD_SIZE_MAX = 16 * 1024
"""Bytes of a request. None has a body."""
BACKLOG_SIZE_MAX = 256 * 1024
"""Bytes of unread events, about a thousand, at which a stream is closed."""
DRAIN_S = 2.0
"""How long connections are still served once a successor has taken over. Traefik drops a route if one request fails."""

Writers = OrderedSet[asyncio.StreamWriter]


class Server:
    """Serves one catalogue."""

    def __init__(self, catalogue: Catalogue) -> None:
        self._catalogue = catalogue
        self._server: asyncio.Server | None = None
        self._connections: Writers = OrderedSet()
        """Least recently used first."""
        self._streams: Writers = OrderedSet()
        self._is_leaving = False

    async def start(self, listener: socket.socket) -> None:
        """Accept clients on a listening socket."""
        # Unlike `start_unix_server`, this never removes the socket file, which a successor may serve.
        self._server = await asyncio.start_server(self._serve, sock=listener.dup(), limit=HEAD_SIZE_MAX)

    def publish(self, events: Sequence[bytes]) -> None:
        """Send events to all streams."""
        for writer in tuple(self._streams) if events else ():
            if writer.transport.get_write_buffer_size() > BACKLOG_SIZE_MAX:
                writer.transport.abort()
            elif not writer.is_closing():
                writer.write(_chunk(b"".join(events)))

    async def close(self, *, has_successor: bool) -> None:
        """Stop accepting clients, end the event streams, and finish the requests that are under way."""
        assert self._server is not None, "it was started"
        self._server.close()
        self._is_leaving = True
        streams, self._streams = self._streams, OrderedSet()
        for writer in streams:
            writer.write(_chunk(b""))
            writer.close()
        if has_successor:
            await asyncio.sleep(DRAIN_S)
        for writer in (*self._connections, *streams):
            writer.transport.abort()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        _admit(self._connections, writer, CONNECTIONS_MAX)
        try:
            with contextlib.suppress(OSError, asyncio.IncompleteReadError):
                while await self._serve_request(reader, writer):
                    # A client that sends requests without a pause must not keep the others waiting.
                    await asyncio.sleep(0)
                writer.close()
                await writer.wait_closed()
        finally:
            self._connections.discard(writer)
            self._streams.discard(writer)
            writer.transport.abort()

    async def _serve_request(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
        """Serve one request; return whether the connection stays open."""
        try:
            request = await receive_request(reader, HEAD_SIZE_MAX)
        except HeadError as problem:
            writer.write(_encoded(error(400, f"invalid request: {problem}"), keeps_open=False))
            return False
        path = route_of(request.path)
        self._connections.discard(writer)
        if path == EVENTS and request.method == "GET":
            await self._stream_events(reader, writer)
            return False
        self._connections.add(writer)
        keeps_open = request.head.keeps_open and not request.length and not self._is_leaving
        response = self._catalogue.respond(request.method, path, request.query)
        writer.write(_encoded(response, keeps_open=keeps_open, has_body=request.method != "HEAD"))
        await writer.drain()
        if 0 < request.length <= HEAD_SIZE_MAX:
            # Closing with unread data would reset the connection before the client has read the error.
            await reader.readexactly(request.length)
        return keeps_open

    async def _stream_events(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # Traefik subscribes after it has listed the containers, so the first event makes up for any in between.
        writer.write(_head(200, "application/json", "Transfer-Encoding: chunked") + _chunk(event("start")))
        if self._is_leaving:
            writer.write(_chunk(b""))
            return
        _admit(self._streams, writer, STREAMS_MAX)
        await reader.read(1)


def _admit(writers: Writers, writer: asyncio.StreamWriter, count_max: int) -> None:
    if len(writers) >= count_max:
        oldest = next(iter(writers))
        writers.remove(oldest)
        oldest.transport.abort()
    writers.add(writer)


def _encoded(response: Response, *, keeps_open: bool, has_body: bool = True) -> bytes:
    fields = (f"Content-Length: {len(response.body)}", f"Connection: {'keep-alive' if keeps_open else 'close'}")
    return _head(response.status, response.kind, *fields) + (response.body if has_body else b"")


def _head(status: int, kind: str, *fields: str) -> bytes:
    return response_head(status, f"Api-Version: {API_VERSION}", "Ostype: linux", f"Content-Type: {kind}", *fields)


def _chunk(data: bytes) -> bytes:
    return b"%x\r\n%s\r\n" % (len(data), data)
