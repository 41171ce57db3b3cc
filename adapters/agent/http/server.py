"""The agent's HTTP server: a read-only API on TCP (loopback by default), and the full API on a root-only Unix socket.

The agent's components supply the routes. Paths, parameters and responses match Weave Net's wherever the feature exists.
A mutating request over TCP is rejected with the equivalent `curl` command for the Unix socket. A request is cancelled
when its client disconnects.
"""

import asyncio
import shlex
import socket
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path

from aiohttp import web

from adapters.agent.http.cross_site import guarded, is_loopback, local_hostnames
from adapters.agent.http.listener import PROBE_CONNECTIONS, PUBLIC_CONNECTIONS_MAX, ROOT_CONNECTIONS_MAX, HttpListener
from adapters.agent.loop import Loop
from adapters.agent.part import AgentPart, Audience, Handler, Route, Row
from adapters.shared.options.settings import Settings

PUBLIC, MONITORS, WATCHERS, READERS, BROWSERS, ROOT = Audience
HOST_CHECK_EXEMPT = (PUBLIC, MONITORS)
"""Exempt from the Host check: remote monitoring and load balancers request these under names unknown to this host."""


class HttpServer(AgentPart):
    """All listeners of one agent."""

    def __init__(
        self, settings: Settings, parts: Sequence[AgentPart], loop: Loop, is_insider: Callable[[str], bool]
    ) -> None:
        """Serve the routes of the given components, and `/stop`. `is_insider`: an address is private, or a member's."""
        self._is_insider = is_insider
        self._settings = settings
        self._parts = parts
        self._loop = loop
        self._listeners: list[HttpListener] = []

    async def start(self) -> None:
        """Open all listeners. Raises: StartError."""
        settings = self._settings
        all_routes = [route for part in (*self._parts, self) for route in part.routes()]
        if settings.http.startswith("/"):
            await self._open_socket(Path(settings.http), "--http-addr", all_routes)
        elif settings.http:
            routes = self._guarded(settings.http, _for_audiences(all_routes, BROWSERS, MONITORS, WATCHERS, READERS))
            refused = [(route.method, route.path, self._refuse) for route in _for_audiences(all_routes, ROOT)]
            await self._open_tcp(settings.http, [*routes, *refused], "--http-addr")
        if settings.status and settings.status != settings.metrics:
            routes = self._guarded(settings.status, _for_audiences(all_routes, WATCHERS, MONITORS))
            await self._open_tcp(settings.status, routes, "--status-addr")
        if settings.metrics:
            shared = (WATCHERS,) if settings.metrics == settings.status else ()
            routes = self._guarded(settings.metrics, _for_audiences(all_routes, *shared, MONITORS, PUBLIC))
            if settings.metrics_is_default and not shared:
                routes = [(method, path, partial(self._for_insiders, handler)) for method, path, handler in routes]
            await self._open_tcp(settings.metrics, routes, "--metrics-addr")
        await self._open_socket(settings.socket, "WEAVE_RUNTIME_DIR", all_routes)

    def routes(self) -> Iterable[Route]:
        """Return the route through which `weave stop` stops the agent."""
        return (Route("POST", "/stop", self._stop, ROOT),)

    async def close(self, *, is_final: bool = False) -> None:
        """Close all listeners."""
        for listener in self._listeners:
            await listener.close()
        self._settings.socket.unlink(missing_ok=True)
        if self._settings.http.startswith("/"):
            Path(self._settings.http).unlink(missing_ok=True)

    def _guarded(self, address: str, routes: Iterable[Route]) -> list[Row]:
        """Wrap the routes of a TCP listener so that they reject cross-origin requests."""
        host = address.rpartition(":")[0]
        names = (*local_hostnames(socket.gethostname()), self._settings.config.nickname, *self._settings.http_names)
        unguarded = () if is_loopback(host) else HOST_CHECK_EXEMPT
        return [
            (method, path, handler if audience in unguarded else guarded(handler, host, names))
            for method, path, handler, audience in routes
        ]

    async def _open_tcp(self, address: str, rows: Sequence[Row], option: str) -> None:
        listener = HttpListener(rows, connections_max=PUBLIC_CONNECTIONS_MAX, reserved=PROBE_CONNECTIONS)
        await listener.open_tcp(address, option)
        self._listeners.append(listener)

    async def _open_socket(self, path: Path, option: str, routes: Sequence[Route]) -> None:
        rows = [route[:3] for route in routes if route.audience not in (PUBLIC, BROWSERS)]
        listener = HttpListener(rows, connections_max=ROOT_CONNECTIONS_MAX)
        await listener.open_socket(path, option)
        self._listeners.append(listener)

    async def _for_insiders(self, handler: Handler, request: web.Request) -> web.StreamResponse:
        client, (own, *_) = request.remote or "", request.get_extra_info("sockname") or (None,)
        if client == own or self._is_insider(client):
            return await handler(request)
        return web.Response(status=403, text=f"{client} is a public address; to serve it, set --metrics-addr\n")

    async def _refuse(self, request: web.Request) -> web.Response:
        url = shlex.quote(f"http://weave{request.rel_url}")
        hint = f"curl --unix-socket {self._settings.socket} -X {request.method} {url}"
        return web.Response(status=403, text=f"this request requires root and the control socket: {hint}\n")

    async def _stop(self, _request: web.Request) -> web.Response:
        asyncio.get_running_loop().call_soon(partial(self._loop.stop, is_final=True))
        return web.Response(status=204)


def _for_audiences(routes: Sequence[Route], *audiences: Audience) -> list[Route]:
    """Return the routes of some audiences. Of two with the same method and path, that of the later audience wins."""
    return list({route[:2]: route for audience in audiences for route in routes if route.audience is audience}.values())
