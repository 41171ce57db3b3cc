"""The HTTP server for one plugin socket, which dispatches Docker's requests to the network and IPAM drivers.

Docker holds locks while it waits, so every request must get a timely response, and all sizes and durations are limited.
`adapters/shared/docker/plugin_listener.py` opens the socket before this process is ready. The socket file is removed
when the last process that serves it exits.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import socket
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path

from aiohttp import web

from adapters.docker_plugin.ipam_driver import IpamDriver
from adapters.docker_plugin.network_driver import NetworkDriver
from adapters.docker_plugin.request_fields import Body, PluginError
from adapters.shared.agent_client import UNAVAILABLE, AgentError
from adapters.shared.peer_credentials import peer_pid
from core.log_level import LogLevel, WriteLog

BODY_SIZE_MAX = 1024 * 1024
"""Bytes. The longest requests of Docker contain lists of a container's ports."""
READ_S = 5.0
"""The timeout for reading a request body. Docker is local and sends it immediately."""
HEAD_S = 5.0
"""The timeout for reading the request headers."""
LINGER_S = 0.5
"""How long a rejected request is drained, so that the client can read the response."""
CONNECTIONS_MAX = 512
"""Maximum concurrent connections. Docker opens one for each container that is starting or stopping."""
LEAVE_S = 30.0
"""The drain timeout after another process has taken over. Requests to the agent have shorter timeouts."""
LEAVE_POLL_S = 0.05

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
        self._runner: web.AppRunner | None = None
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
        app = web.Application(client_max_size=BODY_SIZE_MAX)
        app.router.add_post("/{method}", self._handle)
        # Each connection carries one request. Otherwise Docker might send one to a process that is being replaced.
        self._runner = web.AppRunner(
            app, access_log=None, keepalive_timeout=0, lingering_time=LINGER_S, shutdown_timeout=1.0
        )
        await self._runner.setup()
        with contextlib.suppress(FileNotFoundError):
            self._inode = self._path.stat().st_ino
        self._server = await asyncio.get_running_loop().create_unix_server(self._protocol, sock=listener)

    async def close(self, *, has_successor: bool = False) -> None:
        """Stop listening. With a successor, drain open requests; without one, remove the socket file."""
        assert self._server is not None, "it was started"
        assert self._runner is not None, "it was started"
        if not has_successor:
            with contextlib.suppress(FileNotFoundError):
                if self._path.stat().st_ino == self._inode:
                    self._path.unlink()
        self._server.close()
        if has_successor:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LEAVE_S):
                    while self._runner.server is not None and self._runner.server.connections:
                        await asyncio.sleep(LEAVE_POLL_S)
        await self._runner.cleanup()

    def _protocol(self) -> asyncio.BaseProtocol:
        assert self._runner is not None, "it was started"
        server = self._runner.server
        assert server is not None, "it was set up"
        if len(server.connections) >= CONNECTIONS_MAX:
            self._log(LogLevel.WARNING, f"refusing a request of Docker: {CONNECTIONS_MAX} others are in progress")
            return _Rejecting()
        protocol = server()
        _Deadline(protocol)
        return protocol

    async def _handle(self, request: web.Request) -> web.Response:
        name = request.match_info["method"]
        method = self._methods.get(name)
        if method is None:
            return _failure(PluginError(f"unknown method {name[:80]}", 404))
        if (connection := request.get_extra_info("socket")) is not None:
            with contextlib.suppress(OSError):
                # It fails if the client has disconnected.
                self.on_client(peer_pid(connection))
        try:
            async with asyncio.timeout(READ_S):
                body = _parse(await request.read())
            return _response(200, await method(body))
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
        except web.HTTPRequestEntityTooLarge:
            return _failure(PluginError(f"{name}: the request body has more than {BODY_SIZE_MAX} bytes", 413))
        except TimeoutError:
            return _failure(PluginError(f"{name}: the request body was not received within {READ_S:g} s", 408))


class _Rejecting(asyncio.Protocol):
    """Closes a connection at once, because there are too many."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport.close()


class _Deadline:
    """Closes a connection if the request headers do not arrive in time."""

    def __init__(self, protocol: web.RequestHandler) -> None:
        self._protocol = protocol
        asyncio.get_running_loop().call_later(HEAD_S, self._expire)

    def _expire(self) -> None:
        # Without a current request, the client has sent nothing, or only part of the headers.
        if self._protocol._current_request is None and self._protocol.transport is not None:
            self._protocol.transport.close()


def _parse(raw: bytes) -> Body:
    """Return the JSON object in a body; an empty object for an empty body. Raises: PluginError."""
    if not raw.strip():
        return {}
    try:
        body = json.loads(raw)
    except (ValueError, RecursionError) as error:
        raise PluginError(f"the request body is not valid JSON: {error}") from error
    if not isinstance(body, dict):
        raise PluginError("the request body is not a JSON object")
    return body


def _failure(error: PluginError) -> web.Response:
    # Docker reads errors of network drivers from `Err`, and those of IPAM drivers from `Error`.
    return _response(error.status, {"Err": str(error), "Error": str(error)})


def _response(status: int, body: Body) -> web.Response:
    response = web.Response(
        status=status, body=json.dumps(body).encode(), content_type="application/vnd.docker.plugins.v1.2+json"
    )
    response.force_close()
    return response
