"""The IPAM HTTP routes: Weave Net's address API for scripts, and additional routes for the Docker proxy.

When a container restarts, the proxy uses `/kept` to look up the addresses that `weave attach` had assigned to it.
"""

import json
from collections.abc import Callable, Iterable

from aiohttp import web

from adapters.agent.http.commands import Commands
from adapters.agent.http.form import read_form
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

IPAM_DISABLED = "IP address allocation is disabled: no --ipalloc-range\n"
NO_CONTAINER = "_"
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
        read_routes: list[Row] = [
            ("GET", "/ip", self._show),
            (
                "GET",
                "/ip/{id}",
                self._command_handler(lambda parameter: Lookup(parameter("id"), self._default_subnet())),
            ),
            (
                "GET",
                "/ip/{id}/{ip}/{plen}",
                self._command_handler(lambda parameter: Lookup(parameter("id"), _cidr(parameter))),
            ),
            ("GET", "/ipinfo/defaultsubnet", self._show_default_subnet),
            ("GET", "/ipinfo/tracker", self._show_tracker),
            ("GET", "/ipam/idle", self._show_idle),
        ]
        write_routes: list[Row] = [
            ("POST", "/ip/{id}", self._command_handler(lambda parameter: Allocate(parameter("id"), ""))),
            (
                "POST",
                "/ip/{id}/{ip}/{plen}",
                self._command_handler(lambda parameter: Allocate(parameter("id"), _cidr(parameter))),
            ),
            ("PUT", "/ip/{id}/{ip}/{plen}", self._command_handler(_claim, empty=True)),
            ("DELETE", "/ip/{id}", self._command_handler(lambda parameter: Free(parameter("id"), ""), empty=True)),
            (
                "DELETE",
                "/ip/{id}/{ip}",
                self._command_handler(lambda parameter: Free(parameter("id"), parameter("ip")), empty=True),
            ),
            ("DELETE", "/ipam/idle/{id}", self._command_handler(lambda parameter: FreeIdle(parameter("id")))),
            ("POST", "/ipam/docker", self._set_docker_state),
            ("GET", "/kept/{id}", self._look_up_saved_settings),
            ("POST", "/kept/{id}", self._restore_names),
        ]
        yield from (*routes_for(Audience.READERS, read_routes), *routes_for(Audience.ROOT, write_routes))

    def _command_handler(self, build: Callable[[Part], Command], *, empty: bool = False) -> Handler:
        """Return a handler that builds a command from the path parameters and executes it."""

        async def handle(request: web.Request) -> web.Response:
            command = build(lambda name: request.match_info[name])
            if self._is_disabled():
                return web.Response(status=404, text=IPAM_DISABLED)
            if isinstance(command, Allocate) and command.ident == NO_CONTAINER:
                text = f"an address needs an owner: use an ID other than {NO_CONTAINER}, and the same ID to free it\n"
                return web.Response(status=400, text=text)
            problem = _invalid_host_reason(command.cidr) if isinstance(command, Claim) else ""
            if problem:
                return web.Response(status=400, text=f"Unable to claim: {problem}\n")
            return await self._commands.carry_out(command, empty=empty)

        return handle

    async def _set_docker_state(self, request: web.Request) -> web.Response:
        form = await read_form(request)
        command = SetDockerState(form.value("answering") == "true", tuple(form.value("named").split()))
        return await self._commands.carry_out(command, empty=True)

    async def _look_up_saved_settings(self, request: web.Request) -> web.Response:
        return await self._commands.carry_out(
            LookupSavedSettings(request.match_info["id"], request.query.get("netns", ""))
        )

    async def _restore_names(self, request: web.Request) -> web.Response:
        addresses = (await read_form(request)).values("address")
        return await self._commands.carry_out(RestoreNames(request.match_info["id"], addresses), empty=True)

    async def _show(self, request: web.Request) -> web.Response:
        ipam = await self._status.view(request, lambda snapshot: snapshot.reported.ipam)
        if ipam is None:
            return web.Response(status=404, text=IPAM_DISABLED)
        owned = [{"containerid": ident, "addrs": [str(cidr) for cidr in cidrs]} for ident, cidrs in ipam.held]
        return web.Response(text=json.dumps({"owned": owned}, separators=(",", ":")), content_type="application/json")

    async def _show_idle(self, request: web.Request) -> web.Response:
        """List the leases without an interface; the client determines whether they are still needed."""
        return web.json_response(text=await self._status.view(request, lambda snapshot: idle_json(snapshot.status)))

    async def _show_default_subnet(self, _request: web.Request) -> web.Response:
        if self._is_disabled():
            return web.Response(status=404, text=IPAM_DISABLED)
        return web.Response(text=self._default_subnet())

    async def _show_tracker(self, _request: web.Request) -> web.Response:
        """Respond with an empty line: weavenet has no equivalent of Weave Net's address tracker."""
        return web.Response(status=404, text=IPAM_DISABLED) if self._is_disabled() else web.Response(text="\n")

    def _is_disabled(self) -> bool:
        return self._settings.config.universe is None

    def _default_subnet(self) -> str:
        return ",".join(map(str, self._settings.config.subnets))


def _claim(parameter: Part) -> Claim:
    ident = parameter("ip") if parameter("id") == NO_CONTAINER else parameter("id")
    return Claim(ident, _cidr(parameter))


def _invalid_host_reason(text: str) -> str:
    """Return why an address is not a valid host address; empty if it is. `Claim` rejects malformed ones."""
    try:
        cidr = cidr_of(text)
    except ValueError:
        return ""
    why = unassignable_reason(cidr)
    return f"{cidr} {why}" if why else ""


def _cidr(parameter: Part) -> str:
    return f"{parameter('ip')}/{parameter('plen')}"
