"""The server side of HTTP/1.1 for the Docker plugin, the Docker proxy and the discovery socket.

Each of these runs in its own process, where aiohttp would add 11 MiB. `http_message.py` parses the messages. Each
server decides for itself how many connections it accepts, and how long they stay open.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from http import HTTPStatus

from adapters.shared.http_message import CHUNKED, Body, HeadError, Request, decoded, read_request

LINGER_S = 0.5
"""How long input is drained before a connection is closed (lingering close), as in Go's HTTP server."""
REASONS = {status.value: status.phrase for status in HTTPStatus}

Receive = Callable[[], Awaitable[bytes]]
"""Returns the next bytes of a connection, which are empty once the other side has closed it."""


class BodyTooLargeError(Exception):
    """A message body exceeds its size limit."""


async def receive_request(reader: asyncio.StreamReader, size_max: int) -> Request:
    """Read the head of a request from a reader whose limit is `size_max`. Raises: HeadError, EOFError, OSError."""
    try:
        return read_request(await reader.readuntil(b"\r\n\r\n"))
    except asyncio.LimitOverrunError as error:
        raise HeadError(f"it has more than {size_max} bytes") from error


async def receive_body(receive: Receive, length: int, size_max: int) -> tuple[bytes, bytes]:
    """Read and decode a complete body; return it, and the bytes that were received after it.

    `length` comes from the head. Raises: BodyTooLargeError, HeadError, EOFError, OSError.
    """
    body, buffer, surplus = Body(length), bytearray(), b""
    while not body.is_complete:
        data = await receive()
        if not data:
            if body.ends_with_connection:
                break
            raise EOFError("the body is truncated")
        size = body.take(data)
        buffer += data[:size]
        surplus = data[size:]
        if len(buffer) > size_max:
            raise BodyTooLargeError(f"the body is longer than {size_max} bytes")
    return (decoded(bytes(buffer)) if length == CHUNKED else bytes(buffer)), surplus


async def discard_input(receive: Receive) -> None:
    """Drain a client. Closing with unread input would reset the connection, and discard the response."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(LINGER_S):
            while await receive():
                pass


def response_head(status: int, *fields: str) -> bytes:
    """Return the status line and the header fields of a response."""
    return "\r\n".join((f"HTTP/1.1 {status} {REASONS.get(status, 'Error')}", *fields, "", "")).encode()


def closing_response(status: int, media_type: str, body: bytes) -> bytes:
    """Return a complete response, after which the server closes the connection."""
    fields = (f"Content-Type: {media_type}", f"Content-Length: {len(body)}", "Connection: close")
    return response_head(status, *fields) + body
