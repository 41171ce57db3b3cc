"""The IPAM HTTP routes: Weave Net's address API for scripts, and additional routes for the Docker proxy.

When a container restarts, the proxy uses `/kept` to look up the addresses that `weave attach` had assigned to it.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable

from aiohttp import web

from adapters.agent.http.commands import Commands
from adapters.agent.http.report import idle_json
from adapters.agent.part import AgentPart, Audience, Handler, Route, Row, routes_for
from adapters.agent.status_reader import StatusReader
from adapters.shared.options.settings import Settings
from core.attach.requests import unassignable_reason
from core.events import (
    Allocate,
    Claim,
    Command,
    Free,
    FreeIdle,
    Lookup,
    LookupSavedSettings,
    RestoreNames,
    SetDockerState,
)
from core.types import cidr_of

ADDRESSES_ARE_OFF = "IP address allocation is disabled: no --ipalloc-range\n"
NOBODY = "_"
"""The placeholder for "no container": the lease is then identified by the address itself."""

Part = Callable[[str], str]
"""Returns a path parameter by name."""


class IpRoutes(AgentPart):
    """The routes `/ip`, `/ipinfo`, `/ipam` and `/kept`: address allocation for scripts, and for the Docker proxy."""

    def __init__(self, settings: Settings, status: StatusReader, commands: Commands) -> None:
        self._settings = settings
        self._status = status
        self._commands = commands

    def routes(self) -> Iterable[Route]:
        """Return the routes. They ignore `check-alive`, because an exited container's addresses are always released."""
        reading: list[Row] = [
            ("GET", "/ip", self._show),
            ("GET", "/ip/{id}", self._commander(lambda part: Lookup(part("id"), self._default_subnet()))),
            ("GET", "/ip/{id}/{ip}/{plen}", self._commander(lambda part: Lookup(part("id"), _cidr(part)))),
            ("GET", "/ipinfo/defaultsubnet", self._show_default_subnet),
            ("GET", "/ipinfo/tracker", self._show_tracker),
            ("GET", "/ipam/idle", self._show_idle),
        ]
        changing: list[Row] = [
            ("POST", "/ip/{id}", self._commander(lambda part: Allocate(part("id"), ""))),
            ("POST", "/ip/{id}/{ip}/{plen}", self._commander(lambda part: Allocate(part("id"), _cidr(part)))),
            ("PUT", "/ip/{id}/{ip}/{plen}", self._commander(_claim, empty=True)),
            ("DELETE", "/ip/{id}", self._commander(lambda part: Free(part("id"), ""), empty=True)),
            ("DELETE", "/ip/{id}/{ip}", self._commander(lambda part: Free(part("id"), part("ip")), empty=True)),
            ("DELETE", "/ipam/idle/{id}", self._commander(lambda part: FreeIdle(part("id")))),
            ("POST", "/ipam/docker", self._docker_seen),
            ("GET", "/kept/{id}", self._look_up_kept),
            ("POST", "/kept/{id}", self._give_names_back),
        ]
        yield from (*routes_for(Audience.READERS, reading), *routes_for(Audience.ROOT, changing))

    def _commander(self, make: Callable[[Part], Command], *, empty: bool = False) -> Handler:
        """Return a handler that builds a command from the path parameters and executes it."""

        async def handle(request: web.Request) -> web.Response:
            command = make(lambda name: request.match_info[name])
            if self._is_off():
                return web.Response(status=404, text=ADDRESSES_ARE_OFF)
            if isinstance(command, Allocate) and command.ident == NOBODY:
                text = (
                    f"an address needs an owner: use an identifier other than {NOBODY}, and the same one to free it\n"
                )
                return web.Response(status=400, text=text)
            problem = _why_no_host(command.cidr) if isinstance(command, Claim) else ""
            if problem:
                return web.Response(status=400, text=f"Unable to claim: {problem}\n")
            return await self._commands.carry_out(command, empty=empty)

        return handle

    async def _docker_seen(self, request: web.Request) -> web.Response:
        form = await request.post()
        command = SetDockerState(form.get("answering") == "true", tuple(str(form.get("named", "")).split()))
        return await self._commands.carry_out(command, empty=True)

    async def _look_up_kept(self, request: web.Request) -> web.Response:
        return await self._commands.carry_out(
            LookupSavedSettings(request.match_info["id"], request.query.get("netns", ""))
        )

    async def _give_names_back(self, request: web.Request) -> web.Response:
        addresses = tuple(str(address) for address in (await request.post()).getall("address", []))
        return await self._commands.carry_out(RestoreNames(request.match_info["id"], addresses), empty=True)

    async def _show(self, _request: web.Request) -> web.Response:
        ipam = (await self._status.snapshot()).status.ipam
        if ipam is None:
            return web.Response(status=404, text=ADDRESSES_ARE_OFF)
        owned = [{"containerid": ident, "addrs": [str(cidr) for cidr in cidrs]} for ident, cidrs in ipam.held]
        return web.Response(text=json.dumps({"owned": owned}, separators=(",", ":")), content_type="application/json")

    async def _show_idle(self, _request: web.Request) -> web.Response:
        """List the leases without an interface; the client determines whether they are still needed."""
        return web.Response(text=idle_json((await self._status.snapshot()).status), content_type="application/json")

    async def _show_default_subnet(self, _request: web.Request) -> web.Response:
        if self._is_off():
            return web.Response(status=404, text=ADDRESSES_ARE_OFF)
        return web.Response(text=self._default_subnet())

    async def _show_tracker(self, _request: web.Request) -> web.Response:
        """Respond with an empty line: weavenet has no equivalent of Weave Net's address tracker."""
        return web.Response(status=404, text=ADDRESSES_ARE_OFF) if self._is_off() else web.Response(text="\n")

    def _is_off(self) -> bool:
        return self._settings.config.universe is None

    def _default_subnet(self) -> str:
        return ",".join(map(str, self._settings.config.subnets))


def _claim(part: Part) -> Claim:
    ident = part("ip") if part("id") == NOBODY else part("id")
    return Claim(ident, _cidr(part))


def _why_no_host(text: str) -> str:
    """Return why an address is not a valid host address; empty if it is. `Claim` rejects malformed ones."""
    try:
        cidr = cidr_of(text)
    except ValueError:
        return ""
    why = unassignable_reason(cidr)
    return f"{cidr} {why}" if why else ""


def _cidr(part: Part) -> str:
    return f"{part('ip')}/{part('plen')}"
