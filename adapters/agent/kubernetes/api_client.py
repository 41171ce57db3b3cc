"""A minimal client for the Kubernetes API: list, watch and patch requests.

Responses are untrusted: each has a timeout and a size limit, and any invalid one raises `ApiError`. A watch also
detects a dead connection.

Source: kubernetes.io/docs/reference/using-api/api-concepts.
"""

import asyncio
import errno
import json
import os
import random
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any
from urllib.parse import urlsplit

import aiohttp.client

from adapters.agent.kubernetes.api_credentials import AccessError, ApiAccess

PAGE_SIZE = 250
"""Objects per page of a list. Each page is parsed in one step, which takes about ten milliseconds."""
PAGES_MAX = 100
ANSWER_SIZE_MAX = 32 * 1024 * 1024
"""The maximum response size in bytes. A Node object is typically 10 KB, or 30 KB if it has many images."""
EVENT_SIZE_MAX = 4 * 1024 * 1024
"""The maximum size of a watch event in bytes. No object is larger than etcd's limit of 1.5 MB."""
ERROR_SIZE_MAX = 64 * 1024
CONNECT_S = 5.0
ANSWER_S = 30.0
WATCH_S = (240, 480)
"""The duration of a watch. It is random, so that agents that started together do not reconnect together."""
QUIET_S = 75.0
"""How long a watch may be silent before it is renewed, which a server that hangs cannot do. TCP keepalive misses such a
server, because its kernel still responds. Most watches get a bookmark every minute."""
MISSING, GONE = 404, 410
DENIED_STATUSES = (401, 403)
"""The HTTP status codes for failed authentication and for missing permissions."""
KEEPALIVE = ((socket.TCP_KEEPIDLE, 15), (socket.TCP_KEEPINTVL, 5), (socket.TCP_KEEPCNT, 3))
"""In seconds. A watch may be idle for minutes, so TCP keepalive detects a dead server."""
SILENCE_MS = 30_000
"""How long sent data may remain unacknowledged."""
HEADERS = {"Accept": "application/json", "Accept-Encoding": "identity", "User-Agent": "weavenet"}
WATCH_TYPES = ("ADDED", "MODIFIED", "DELETED", "BOOKMARK")

Json = Mapping[str, Any]  # whatever the server sends


class ApiError(Exception):
    """A request to the API server failed; the message says why."""

    def __init__(self, text: str, status: int = 0) -> None:
        super().__init__(text)
        self.status = status
        """The HTTP status code; 0 if there was no response."""


class ApiClient:
    """A client of one API server."""

    def __init__(self, access: ApiAccess) -> None:
        self._access = access
        self._session: aiohttp.ClientSession | None = None

    @property
    def url(self) -> str:
        """Return the server's URL."""
        return self._access.url

    async def close(self) -> None:
        """Close all connections."""
        if self._session is not None:
            await self._session.close()

    async def items(self, path: str, selector: str = "") -> tuple[list[Json], str]:
        """Return all objects of a list and its resource version, from a consistent read. Raises: ApiError.

        `selector` is a field selector, such as `spec.nodeName=n1`.
        """
        query = {"limit": str(PAGE_SIZE), **({"fieldSelector": selector} if selector else {})}
        collected: list[Json] = []
        for _ in range(PAGES_MAX):
            # Without a resource version in the request, the server reads from etcd rather than from its cache.
            async with self._send_request("GET", path, query, _limits()) as response:
                answer = _object(await _body(response, ANSWER_SIZE_MAX))
            items, meta = answer.get("items"), metadata_of(answer)
            if items is not None and not isinstance(items, list):
                raise ApiError(f"{path}: the answer is no list")
            collected += [item for item in items or () if isinstance(item, dict)]
            following = meta.get("continue")
            if not following:
                return collected, version_of(answer)
            query = {**query, "continue": str(following)}
        raise ApiError(f"{path} has more than {PAGES_MAX * PAGE_SIZE} objects")

    async def watch(self, path: str, version: str, selector: str = "") -> AsyncGenerator[tuple[str, Json]]:
        """Yield the type and object of each change after a version, until the watch ends or is quiet. Raises: ApiError.

        The error's status is `GONE` if that version has expired; the caller must then list again.
        """
        limit_s = random.randint(*WATCH_S)
        query = {
            "watch": "1",
            "allowWatchBookmarks": "true",
            "resourceVersion": version,
            "timeoutSeconds": str(limit_s),
        }
        query |= {"fieldSelector": selector} if selector else {}
        limits = _limits(limit_s)
        async with self._send_request("GET", path, query, limits) as response:
            # The server may send no event for minutes.
            yield "BOOKMARK", {}
            rest = b""
            while chunk := await _next_chunk(response):
                *lines, rest = (rest + chunk).split(b"\n")
                if len(rest) > EVENT_SIZE_MAX:
                    raise ApiError(f"{path}: an event has more than {EVENT_SIZE_MAX} bytes")
                for line in lines:
                    if line.strip():
                        yield _event(path, line)

    async def read(self, path: str) -> Json:
        """Return the current state of one object. Raises: ApiError."""
        async with self._send_request("GET", path, {}, _limits()) as response:
            return _object(await _body(response, ANSWER_SIZE_MAX))

    async def write(self, method: str, path: str, item: Json) -> None:
        """Create an object (`POST`), or replace one that still has the same version (`PUT`). Raises: ApiError."""
        limits, kind = _limits(), {"Content-Type": "application/json"}
        async with self._send_request(method, path, {}, limits, json.dumps(item).encode(), kind) as response:
            await _body(response, ANSWER_SIZE_MAX)

    async def patch(self, path: str, change: Json) -> None:
        """Apply a strategic merge patch to an object. Raises: ApiError."""
        kind = {"Content-Type": "application/strategic-merge-patch+json"}
        limits = _limits()
        async with self._send_request("PATCH", path, {}, limits, json.dumps(change).encode(), kind) as response:
            await _body(response, ANSWER_SIZE_MAX)

    @asynccontextmanager
    async def _send_request(
        self,
        method: str,
        path: str,
        query: Mapping[str, str],
        limits: aiohttp.ClientTimeout,
        body: bytes | None = None,
        more: Mapping[str, str] | None = None,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Send a request and yield its response if it is successful. Any failure is raised as `ApiError`."""
        if self._session is None:
            # Created here, because a session needs a running event loop.
            connector = aiohttp.TCPConnector(socket_factory=_socket)
            self._session = aiohttp.ClientSession(connector=connector, cookie_jar=aiohttp.DummyCookieJar())
        access = self._access
        try:
            headers = {**HEADERS, **access.headers(), **(more or {})}
            context = access.context()
            request = self._session.request(
                method,
                f"{access.url}{path}",
                params=query,
                data=body,
                headers=headers,
                timeout=limits,
                ssl=True if context is None else context,
                server_hostname=access.server_name or None,
                # A redirect must not leak the token to another server.
                allow_redirects=False,
            )
            # The limit of a watch is much longer, but its headers come at once.
            async with asyncio.timeout(ANSWER_S):
                response = await request
            async with response:
                if not 200 <= response.status < 300:
                    raise ApiError(_refusal(response.status, await _body(response, ERROR_SIZE_MAX)), response.status)
                yield response
        except AccessError as error:
            raise ApiError(str(error)) from error
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
            raise ApiError(_why_unconnected(access.url, error)) from error
        except aiohttp.ClientPayloadError as error:
            raise ApiError("its answer broke off") from error
        except TimeoutError as error:
            raise ApiError("no answer in time") from error
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise ApiError(str(error) or type(error).__name__) from error


def version_of(item: Json) -> str:
    """Return the version of an object or list; empty if it has none."""
    version = metadata_of(item).get("resourceVersion")
    return version if isinstance(version, str) else ""


def metadata_of(item: Json) -> Json:
    """Return the metadata of an object or list."""
    metadata = item.get("metadata")
    return metadata if isinstance(metadata, dict) else {}


def _limits(watch_s: float = 0.0) -> aiohttp.ClientTimeout:
    return aiohttp.ClientTimeout(total=watch_s + ANSWER_S, sock_connect=CONNECT_S)


async def _next_chunk(response: aiohttp.ClientResponse) -> bytes:
    """Return the next bytes of a watch; none if it has ended, or has been silent for `QUIET_S`."""
    try:
        async with asyncio.timeout(QUIET_S) as quiet:
            return await response.content.readany()
    except TimeoutError:
        if not quiet.expired():
            raise
        return b""


def _why_unconnected(url: str, error: OSError) -> str:
    """Return why the connection failed. aiohttp's own messages contain reprs of Python objects."""
    if isinstance(error, aiohttp.ClientSSLError | aiohttp.ClientConnectorDNSError):
        return f"cannot connect: {error.__cause__}"
    number = errno.ETIMEDOUT if isinstance(error, TimeoutError) else error.errno or errno.ECONNRESET
    why = f"cannot connect: {os.strerror(number).lower()}"
    if number not in (errno.ETIMEDOUT, errno.EHOSTUNREACH, errno.ENETUNREACH):
        return why
    # The kernel selects the source address by the route to the service IP, before kube-proxy's DNAT.
    host = urlsplit(url).hostname or ""
    return f"{why}{_source_text(host)}. If it is behind another interface, add a route to {host} through it"


def _source_text(host: str) -> str:
    """Describe the source address for a destination; empty for a host name or without a route. Sends no packets."""
    try:
        family, kind, _, _, address = socket.getaddrinfo(host, 443, 0, socket.SOCK_DGRAM, 0, socket.AI_NUMERICHOST)[0]
        with socket.socket(family, kind) as trial:
            trial.connect(address)
            return f" (this node calls from {trial.getsockname()[0]})"
    except OSError:
        return ""


async def _body(response: aiohttp.ClientResponse, size_max: int) -> bytes:
    """Read the entire response body. Raises: ApiError."""
    chunks, size = [], 0
    async for chunk in response.content.iter_any():
        chunks.append(chunk)
        size += len(chunk)
        if size > size_max:
            raise ApiError(f"the answer has more than {size_max} bytes")
    return b"".join(chunks)


def _object(text: bytes) -> Json:
    try:
        parsed = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise ApiError(f"the answer is no JSON: {error}") from error
    if not isinstance(parsed, dict):
        raise ApiError("the answer is no object")
    return parsed


def _event(path: str, line: bytes) -> tuple[str, Json]:
    event = _object(line)
    kind, item = event.get("type"), event.get("object")
    if not isinstance(item, dict):
        raise ApiError(f"{path}: an event has no object")
    if kind == "ERROR":
        code = item.get("code")
        raise ApiError(f"{path}: {_status_message(item)}", code if isinstance(code, int) else 0)
    return (kind if kind in WATCH_TYPES else "BOOKMARK"), item


def _refusal(status: int, text: bytes) -> str:
    try:
        message = _status_message(_object(text))
    except ApiError:
        message = text[:200].decode("utf-8", "replace")
    return f"it answers {status}: {message}"


def _status_message(status: Json) -> str:
    """Return the message of a `Status` of the API, as one line."""
    text = str(status.get("message") or status.get("reason") or "no reason given")
    return " ".join(text[:500].split())


def _socket(where: Any) -> socket.socket:  # a tuple as `getaddrinfo` returns it
    family, kind, protocol, _, _ = where
    sock = socket.socket(family, kind, protocol)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in KEEPALIVE:
        sock.setsockopt(socket.IPPROTO_TCP, option, value)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, SILENCE_MS)
    return sock


async def pause(least_s: float) -> None:
    """Sleep for one to two times the given delay. The jitter keeps agents from retrying in lockstep."""
    await asyncio.sleep(least_s * random.uniform(1, 2))
