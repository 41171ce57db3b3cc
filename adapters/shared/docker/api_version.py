"""Sends requests to the Docker daemon with the API version that it offers, because unversioned paths are deprecated.

The daemon is asked before each request. A remembered version would be refused after an upgrade or a downgrade of
Docker, and asking costs less than a millisecond. Its newest version is used, so read only fields that all versions
have.

Source: "Versioning" in the Docker Engine API's specification.
"""

import re
import socket
from typing import IO
lazy import ssl

from adapters.shared.http_client import Answer, connected, exchange, response_field, response_field_async
from adapters.shared.http_message import head_of

PING, FIELD = "/_ping", b"api-version"
VERSION = re.compile(r"[0-9]{1,4}\.[0-9]{1,4}")


def exchange_with_docker(
    address: str,
    method: str,
    path: str,
    body: bytes | IO[bytes] = b"",
    content_type: str = "",
    *,
    timeout_s: float | None = None,
    context: ssl.SSLContext | None = None,
) -> Answer:
    """Send a request as `exchange` does, with the daemon's version in its path. Raises: OSError."""
    offered = response_field(address, PING, FIELD, timeout_s=timeout_s, context=context)
    return exchange(
        address, method, _versioned(path, offered), body, content_type, timeout_s=timeout_s, context=context
    )


def docker_field(
    address: str, path: str, name: bytes, *, timeout_s: float, context: ssl.SSLContext | None = None
) -> str:
    """Send a HEAD request, and return a header field of the response; empty if it is missing. Raises: OSError."""
    offered = response_field(address, PING, FIELD, timeout_s=timeout_s, context=context)
    return response_field(address, _versioned(path, offered), name, timeout_s=timeout_s, context=context, method="HEAD")


def send_to_docker(address: str, path: str, *, timeout_s: float, context: ssl.SSLContext | None) -> socket.socket:
    """Send a GET request, and return the connection, from which the caller reads the response. Raises: OSError."""
    offered = response_field(address, PING, FIELD, timeout_s=timeout_s, context=context)
    connection = connected(address, timeout_s, context)
    try:
        connection.sendall(head_of("GET", _versioned(path, offered), 0, ""))
    except OSError:
        connection.close()
        raise
    return connection


async def versioned_path(address: str, path: str, *, timeout_s: float, context: ssl.SSLContext | None) -> str:
    """Return a path with the version that the daemon offers now. Raises: OSError."""
    return _versioned(path, await response_field_async(address, PING, FIELD, timeout_s=timeout_s, context=context))


def _versioned(path: str, offered: str) -> str:
    """A filtering proxy in front of the daemon may refuse the ping, and still allow the request."""
    return f"/v{offered}{path}" if VERSION.fullmatch(offered) else path
