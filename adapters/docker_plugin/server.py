"""The HTTP server for one plugin socket, which dispatches Docker's requests to the network and IPAM drivers.

Docker holds locks while it waits, so every request must get a timely response, and all sizes and durations are limited.
`adapters/shared/docker/plugin_listener.py` opens the socket before this process is ready. The socket file is removed
when the last process that serves it exits.
"""

import asyncio
import contextlib
import json
import socket
import traceback
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from pathlib import Path

from adapters.docker_plugin.ipam_driver import IpamDriver
from adapters.docker_plugin.network_driver import NetworkDriver
from adapters.docker_plugin.request_fields import Body, PluginError
from adapters.shared.agent_client import UNAVAILABLE, AgentError
from adapters.shared.http_message import HEAD_SIZE_MAX, PIECE_SIZE, HeadError, Request
from adapters.shared.http_server import (
    BodyTooLargeError,
    Receive,
    closing_response,
    discard_input,
    receive_body,
    receive_request,
)
from adapters.shared.peer_credentials import peer_pid
from core.log_level import LogLevel, WriteLog
from core.ordered_set import OrderedSet

BODY_SIZE_MAX = 1024 * 1024
"""Bytes. The longest requests of Docker contain lists of a container's ports."""
READ_S = 5.0
"""The timeout for reading a request body. Docker is local and sends it immediately."""
HEAD_S = 5.0
"""The timeout for reading the request headers."""
CONNECTIONS_MAX = 512
"""Maximum concurrent connections. Docker opens one for each container that is starting or stopping."""
LEAVE_S = 30.0
"""The drain timeout after another process has taken over. Requests to the agent have shorter timeouts."""
STOP_S = 2.0
"""The drain timeout without a successor."""
MEDIA_TYPE = "application/vnd.docker.plugins.v1.2+json"
WITHOUT_ARGUMENTS = (".Activate", ".GetCapabilities", ".GetDefaultAddressSpaces")

Method = Callable[[Body], Awaitable[Body]]


def methods_of(network: NetworkDriver, ipam: IpamDriver | None) -> Mapping[str, Method]:
    """Return the methods that Docker may call, by path."""
    implements = ["NetworkDriver", *(["IpamDriver"] if ipam is not None else [])]

    async def activate(_body: Body) -> Body:
        return {"Implements": implements}

    methods: dict[str, Method] = {
        "Plugin.Activate": activate,
        "NetworkDriver.GetCapabilities": network.capabilities,
        "NetworkDriver.AllocateNetwork": network.allocate_network,
        "NetworkDriver.FreeNetwork": network.free_network,
        "NetworkDriver.CreateNetwork": network.create_network,
        "NetworkDriver.DeleteNetwork": network.delete_network,
        "NetworkDriver.CreateEndpoint": network.create_endpoint,
        "NetworkDriver.DeleteEndpoint": network.delete_endpoint,
        "NetworkDriver.EndpointOperInfo": network.endpoint_info,
        "NetworkDriver.Join": network.join,
        "NetworkDriver.Leave": network.leave,
        "NetworkDriver.DiscoverNew": network.discover_new,
        "NetworkDriver.DiscoverDelete": network.discover_delete,
    }
    if ipam is not None:
        methods |= {
            "IpamDriver.GetCapabilities": ipam.capabilities,
            "IpamDriver.GetDefaultAddressSpaces": ipam.address_spaces,
            "IpamDriver.RequestPool": ipam.request_pool,
            "IpamDriver.ReleasePool": ipam.release_pool,
            "IpamDriver.RequestAddress": ipam.request_address,
            "IpamDriver.ReleaseAddress": ipam.release_address,
        }
    return methods


class PluginServer:
    """The server on one socket."""

    def __init__(self, path: Path, methods: Mapping[str, Method], log: WriteLog) -> None:
        """`path` is the socket file. `log` logs a message, given its level and text."""
        self._path = path
        self._methods = methods
        self._log = log
        self._connections: OrderedSet[asyncio.Task[None]] = OrderedSet()
        self._server: asyncio.Server | None = None
        self._inode = 0
        self.on_client: Callable[[int], None] = lambda _: None
        """Called with the process that sent a request, which is the Docker daemon; 0 if it is not visible."""
        self.on_unanswered: Callable[[], None] = lambda: None
        """Called when a request to the agent has failed or was cancelled. It may have been executed all the same."""
        self.on_refused: Callable[[], None] = lambda: None
        """Called when a driver has failed a request, for any reason."""

    async def start(self, listener: socket.socket) -> None:
        """Serve requests on a socket that listens at `path`."""
        with contextlib.suppress(FileNotFoundError):
            self._inode = self._path.stat().st_ino
        # Unlike `start_unix_server`, this never removes the socket file, which a successor may serve.
        self._server = await asyncio.start_server(self._accept, sock=listener, limit=HEAD_SIZE_MAX)

    async def close(self, *, has_successor: bool = False) -> None:
        """Stop listening, and drain open requests. Without a successor, remove the socket file."""
        assert self._server is not None, "it was started"
        if not has_successor:
            with contextlib.suppress(FileNotFoundError):
                if self._path.stat().st_ino == self._inode:
                    self._path.unlink()
        self._server.close()
        # A connection that has just been accepted reaches `_accept` in the next iteration of the event loop.
        await asyncio.sleep(0)
        if self._connections:
            await asyncio.wait(tuple(self._connections), timeout=LEAVE_S if has_successor else STOP_S)
        for connection in self._connections:
            connection.cancel()

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if len(self._connections) >= CONNECTIONS_MAX:
            self._log(LogLevel.WARNING, f"refusing a request of Docker: {CONNECTIONS_MAX} others are in progress")
            writer.close()
            return
        connection = asyncio.create_task(self._serve(reader, writer))
        self._connections.add(connection)
        connection.add_done_callback(self._connections.discard)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one request. On a persistent connection, Docker might send one to a process that is being replaced."""
        receive = partial(reader.read, PIECE_SIZE)
        # A client that disconnects, or sends no headers in time, gets no response.
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
            client_pid = peer_pid(writer.get_extra_info("socket"))
            try:
                async with asyncio.timeout(HEAD_S):
                    request = await receive_request(reader, HEAD_SIZE_MAX)
                response = await self._respond(request, receive, client_pid)
            except HeadError as error:
                response = _failure(PluginError(f"invalid request: {error}"))
            writer.write(response)
            writer.write_eof()
            await discard_input(receive)

    async def _respond(self, request: Request, receive: Receive, client_pid: int) -> bytes:
        """Read a request's body, and return the response. Raises: HeadError, EOFError, OSError."""
        name = request.path.removeprefix("/")
        if request.method != "POST":
            return _failure(PluginError("the plugin accepts only POST requests", 405))
        if name not in self._methods:
            return _failure(PluginError(f"unknown method {name[:80]}", 404))
        self.on_client(client_pid)
        try:
            async with asyncio.timeout(READ_S):
                body, _ = await receive_body(receive, request.length, BODY_SIZE_MAX)
        except BodyTooLargeError:
            return _failure(PluginError(f"{name}: the request body has more than {BODY_SIZE_MAX} bytes", 413))
        except TimeoutError:
            return _failure(PluginError(f"{name}: the request body was not received within {READ_S:g} s", 408))
        return await self._call_driver(name, body)

    async def _call_driver(self, name: str, body: bytes) -> bytes:
        try:
            return _response(200, await self._methods[name](_parse(name, body)))
        except PluginError as error:
            self._log(LogLevel.WARNING, f"{name}: {error}")
            self.on_refused()
            return _failure(error)
        except AgentError as error:
            self._log(LogLevel.WARNING, f"{name}: {error}")
            self.on_refused()
            self.on_unanswered()
            # Docker interprets 404 as an unimplemented method.
            return _failure(PluginError(str(error), UNAVAILABLE if error.status == UNAVAILABLE else 400))
        except Exception as error:
            # Without a response, Docker would keep its locks and repeat the request.
            self._log(LogLevel.ERROR, f"{name}: {traceback.format_exc()}")
            return _failure(PluginError(f"{name} failed unexpectedly: {error!r}; the agent's log has the details", 500))


def _parse(method: str, raw: bytes) -> Body:
    """Return the JSON object in a body; an empty object for a method without arguments. Raises: PluginError."""
    if not raw.strip() and method.endswith(WITHOUT_ARGUMENTS):
        return {}
    if not raw.strip():
        # Docker repeats a request whose connection has broken, but has used up its body. Source: moby, pkg/plugins.
        raise PluginError(f"weavenet's plugin has restarted during {method}, so Docker's request was lost: try again")
    try:
        body = json.loads(raw)
    except (ValueError, RecursionError) as error:
        raise PluginError(f"the request body is not valid JSON: {error}") from error
    if not isinstance(body, dict):
        raise PluginError("the request body is not a JSON object")
    return body


def _failure(error: PluginError) -> bytes:
    # Docker reads errors of network drivers from `Err`, and those of IPAM drivers from `Error`.
    return _response(error.status, {"Err": str(error), "Error": str(error)})


def _response(status: int, body: Body) -> bytes:
    return closing_response(status, MEDIA_TYPE, json.dumps(body).encode())
