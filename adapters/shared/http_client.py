"""A minimal HTTP client for the agent's API and the Docker daemon, with one request per connection.

The CLI uses the blocking `exchange`; daemons use `exchange_async` and `lines`. An address is `unix://PATH` or
`tcp://HOST:PORT`. `http_message.py` formats requests and parses responses.

Every CLI command imports this module, so asyncio is imported lazily.

`http.client` does not fit, because it is only blocking, and the helper processes would need `aiohttp`.
"""

import os
import socket
import struct
from collections.abc import AsyncIterator
from typing import IO
lazy import asyncio
lazy import ssl

from adapters.shared import http_message
from adapters.shared.http_message import BAD as BAD
from adapters.shared.http_message import NOT_FOUND as NOT_FOUND
from adapters.shared.http_message import PIECE_SIZE, head_of, parse_field, parse_response, read_response
from adapters.shared.http_message import Answer as Answer
from adapters.shared.http_message import RequestError as RequestError

CONNECT_TIMEOUT_S = 3
LINE_SIZE_MAX = 1024 * 1024
"""The maximum line size of a streaming response, in bytes. A Docker event carries all labels of its container."""


def exchange(
    address: str,
    method: str,
    path: str,
    body: bytes | IO[bytes] = b"",
    content_type: str = "",
    *,
    timeout_s: float | None = None,
    context: ssl.SSLContext | None = None,
    host: str = "weave",
) -> Answer:
    """Send a request and return the response; `content_type` is the media type of the body, which may be a file.

    Without a timeout, this waits indefinitely, until Ctrl-C. Raises: OSError.
    """
    size = len(body) if isinstance(body, bytes) else os.fstat(body.fileno()).st_size
    with connected(address, timeout_s, context) as connection:
        head = head_of(method, path, size, content_type, host)
        if isinstance(body, bytes):
            connection.sendall(head + body)
        else:
            connection.sendall(head)
            connection.sendfile(body)
        return parse_response(_receive_to_end(connection), method)


async def exchange_async(
    address: str,
    method: str,
    path: str,
    body: bytes = b"",
    content_type: str = "",
    *,
    timeout_s: float | None = None,
    context: ssl.SSLContext | None = None,
) -> Answer:
    """The asynchronous version of `exchange`. Cancelling it closes the connection. Raises: OSError."""
    request = head_of(method, path, len(body), content_type) + body
    return parse_response(await _round_trip(address, request, timeout_s, context), method)


def response_field(
    address: str,
    path: str,
    name: bytes,
    *,
    timeout_s: float | None,
    context: ssl.SSLContext | None,
    method: str = "GET",
) -> str:
    """Send a request, and return a header field of the response; empty if it is missing. Raises: OSError."""
    with connected(address, timeout_s, context) as connection:
        connection.sendall(head_of(method, path, 0, ""))
        return parse_field(_receive_to_end(connection), name)


async def response_field_async(
    address: str, path: str, name: bytes, *, timeout_s: float | None, context: ssl.SSLContext | None
) -> str:
    """The asynchronous version of `response_field`. Raises: OSError."""
    return parse_field(await _round_trip(address, head_of("GET", path, 0, ""), timeout_s, context), name)


async def lines(address: str, path: str, *, context: ssl.SSLContext | None = None) -> AsyncIterator[bytes]:
    """Yield the lines of a streaming response. Raises: OSError; RequestError with the body of an error response."""
    reader, writer = await _open(address, context)
    try:
        writer.write(head_of("GET", path, 0, ""))
        status = read_response(await reader.readuntil(b"\r\n\r\n"), "GET").status
        if status >= BAD:
            raise RequestError(status, (await _read_to_end(reader)).decode("utf-8", "replace"))
        while line := await reader.readline():
            yield line
    except asyncio.IncompleteReadError as error:
        raise ConnectionError("no response") from error
    except (asyncio.LimitOverrunError, ValueError) as error:
        raise ConnectionError(f"a line has more than {LINE_SIZE_MAX} bytes") from error
    finally:
        writer.transport.abort()


def host_and_port(address: str) -> tuple[str, int]:
    """Split `tcp://HOST:PORT` into host and port; an empty host means localhost."""
    host, _, port = address.removeprefix("tcp://").rpartition(":")
    return host.strip("[]") or "localhost", int(port)


def connected(address: str, timeout_s: float | None = None, context: ssl.SSLContext | None = None) -> socket.socket:
    """Connect to a server, waiting up to `CONNECT_TIMEOUT_S` if its listen backlog is full. Raises: OSError."""
    if not address.startswith("unix://"):
        host, port = host_and_port(address)
        connection = socket.create_connection((host, port), CONNECT_TIMEOUT_S)
        connection.settimeout(timeout_s)
        return connection if context is None else context.wrap_socket(connection, server_hostname=host)
    connection = socket.socket(socket.AF_UNIX)
    try:
        # `settimeout` would make the socket non-blocking, and `connect` would then fail at once on a full backlog.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, struct.pack("ll", CONNECT_TIMEOUT_S, 0))
        connection.connect(address.removeprefix("unix://"))
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, struct.pack("ll", 0, 0))
    except OSError:
        connection.close()
        raise
    connection.settimeout(timeout_s)
    return connection


def _receive_to_end(connection: socket.socket) -> bytes:
    raw = bytearray()
    while len(raw) <= http_message.ANSWER_SIZE_MAX and (chunk := connection.recv(PIECE_SIZE)):
        raw += chunk
    return bytes(raw)


async def _round_trip(address: str, request: bytes, timeout_s: float | None, context: ssl.SSLContext | None) -> bytes:
    async with asyncio.timeout(timeout_s):
        reader, writer = await _open(address, context)
        try:
            writer.write(request)
            return await _read_to_end(reader)
        finally:
            writer.transport.abort()


async def _open(address: str, context: ssl.SSLContext | None) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    if address.startswith("unix://"):
        return await asyncio.open_unix_connection(address.removeprefix("unix://"), limit=LINE_SIZE_MAX)
    host, port = host_and_port(address)
    return await asyncio.open_connection(host, port, limit=LINE_SIZE_MAX, ssl=context)


async def _read_to_end(reader: asyncio.StreamReader) -> bytes:
    raw = bytearray()
    while len(raw) <= http_message.ANSWER_SIZE_MAX and (chunk := await reader.read(PIECE_SIZE)):
        raw += chunk
    return bytes(raw)
