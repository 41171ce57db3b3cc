"""The DNS HTTP routes: Weave Net's `/name` and `/domain` API, and `/lookup` for `weave dns-lookup`."""

import sys
from collections.abc import Iterable

from aiohttp import web

from adapters.agent.http.commands import Commands
from adapters.agent.http.form import read_form
from adapters.agent.http.json_pieces import COMPACT, json_in_pieces
from adapters.agent.http.report import name_entry
from adapters.agent.part import AgentPart, Audience, Route, Row, routes_for
from adapters.agent.status_reader import Lane, StatusReader
from adapters.shared.options.settings import Settings
from core.dns.fqdn import InvalidDnsName, absolute
from core.events import NameAdd, NameLookup, NameRemove, SetNames
from core.formats.numbers import whole_number
from core.kernel.desired_interfaces import dns_server_for
from core.views.snapshot import Snapshot

DNS_DISABLED = "DNS is disabled: --no-dns\n"


class NameRoutes(AgentPart):
    """The routes `/name`, `/domain`, `/dns-address`, and `/lookup` for `weave dns-lookup`."""

    def __init__(self, settings: Settings, status: StatusReader, commands: Commands) -> None:
        self._settings = settings
        self._status = status
        self._commands = commands

    def routes(self) -> Iterable[Route]:
        """Return the routes; those that change DNS records require root."""
        read_routes: list[Row] = [
            ("GET", "/domain", self._show_domain),
            ("GET", "/dns-address", self._show_address),
            ("GET", "/dns-address-port", self._show_address),
            ("GET", "/dns-address-attached", self._show_fixed_address),
            ("GET", "/dns-ready", self._wait_for_dns),
            ("GET", "/name", self._show),
            ("GET", "/lookup/{name}", self._lookup),
        ]
        write_routes: list[Row] = [
            ("PUT", "/name/{container}/{ip}", self._put),
            ("POST", "/name/{container}", self._add),
            ("POST", "/names/{container}", self._set_names),
        ]
        for path in ("/name", "/name/{container}", "/name/{container}/{ip}"):
            write_routes.append(("DELETE", path, self._remove))
        yield from (*routes_for(Audience.READERS, read_routes), *routes_for(Audience.ROOT, write_routes))

    async def _show_domain(self, _request: web.Request) -> web.Response:
        if not self._settings.config.dns:
            return web.Response(status=404, text=DNS_DISABLED)
        return web.Response(text=self._settings.config.domain)

    async def _show_address(self, request: web.Request) -> web.Response:
        server = await self._status.view(request, lambda snapshot: snapshot.reported.server)
        if not self._settings.config.dns:
            return web.Response(status=404, text=DNS_DISABLED)
        if server is None or not server.addresses:
            return web.Response(status=404, text="the DNS server has no address yet\n")
        host, _, port = server.addresses[0].rpartition(":")
        return web.Response(text=f"{host}:{port}" if request.path.endswith("-port") else host.strip("[]"))

    async def _show_fixed_address(self, _request: web.Request) -> web.Response:
        if not self._settings.config.dns:
            return web.Response(status=404, text=DNS_DISABLED)
        return web.Response(text=dns_server_for(map(str, self._settings.config.subnets)))

    async def _wait_for_dns(self, _request: web.Request) -> web.Response:
        """Respond when a container that starts now can resolve names, or when waiting for that has timed out."""
        await self._status.wait_for_dns()
        return web.Response(status=204)

    async def _show(self, request: web.Request) -> web.Response:
        if not self._settings.config.dns:
            return web.Response(status=404, text=DNS_DISABLED)
        text = await self._status.view(request, _names_json, Lane.BULK)
        return web.Response(text=text, content_type="application/json")

    async def _lookup(self, request: web.Request) -> web.Response:
        only_ready = request.query.get("ready") == "true"
        return await self._commands.carry_out(
            NameLookup(request.match_info["name"], only_ready, request.query.get("project", ""))
        )

    async def _put(self, request: web.Request) -> web.Response:
        """Register one address for a name. A name outside the weave domain is silently ignored, as scripts expect."""
        name = (await read_form(request)).value("fqdn")
        try:
            absolute(name, self._settings.config.domain)
        except InvalidDnsName:
            return web.Response(status=204)
        command = NameAdd(request.match_info["container"], name, (request.match_info["ip"],))
        return await self._commands.carry_out(command, empty=True)

    async def _add(self, request: web.Request) -> web.Response:
        form = await read_form(request)
        addresses, ports, texts = (form.values(field) for field in ("address", "port", "txt"))
        ttl = form.value("ttl", "-1")
        if whole_number(ttl.removeprefix("-"), 0, sys.maxsize) is None:
            return web.Response(status=400, text=f"invalid TTL {ttl[:64]!r}: expected a number of seconds\n")
        container, name = request.match_info["container"], form.value("fqdn")
        # A successful reply has a body only if there is a warning.
        reply = await self._commands.carry_out(NameAdd(container, name, addresses, int(ttl), ports, texts))
        return reply if reply.text else web.Response(status=204)

    async def _set_names(self, request: web.Request) -> web.Response:
        """Replace the DNS names of a container's interfaces, keeping those that were added manually."""
        names = (await read_form(request)).values("name")
        return await self._commands.carry_out(SetNames(request.match_info["container"], names), empty=True)

    async def _remove(self, request: web.Request) -> web.Response:
        """Remove DNS records. With `remark=true`, the response has a body if there were none."""
        form, parameter = await read_form(request), request.match_info.get
        if "" in form.values("fqdn"):
            return web.Response(status=400, text="fqdn is empty; to remove all names, leave it out\n")
        address = parameter("ip", "")
        command = NameRemove(parameter("container", ""), form.value("fqdn"), (address,) if address else ())
        return await self._commands.carry_out(command, empty=form.value("remark") != "true")


def _names_json(snapshot: Snapshot) -> str:
    return json_in_pieces([name_entry(entry) for entry in snapshot.status.names if entry.is_present], encoder=COMPACT)
