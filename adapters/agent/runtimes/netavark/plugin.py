"""Implements the netavark plugin commands: `create`, `setup` and `teardown`.

Podman 5 has no CNI support. For networks with our driver, netavark executes `weave-net`, a thin binary that forwards
each invocation to the agent's control socket and prints what `NetavarkPlugin.answer` returns. `Connector` does the
attaching and detaching, as for CNI.

Podman holds a lock on all its networks during an invocation. Source: plugin-API.md of netavark.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from typing import Any, NamedTuple

from aiohttp import web

from adapters.agent.dns.process import DnsServerProcess
from adapters.agent.part import AgentPart, Audience, Route
from adapters.agent.runtimes.attachment_reader import AttachmentReader
from adapters.agent.runtimes.cni.configuration import part
from adapters.agent.runtimes.cni.request import BAD_VARIABLE, CniError, read_object, response, split
from adapters.agent.runtimes.cni.versions import Result
from adapters.agent.runtimes.connector import Connector
from adapters.agent.runtimes.netavark.configuration import RUNTIME, Json, created, uses_dns, wanted
from adapters.agent.runtimes.netavark.podman_dns import user_dns_servers
from adapters.agent.runtimes.netavark.published_ports import PublishedPorts, listeners_of
from adapters.shared.clock import until_tick_s
from adapters.shared.container_ids import with_short_ids
from adapters.shared.dns.container_resolv_conf import dns_servers
from adapters.shared.dns.relay import relay_to
from adapters.shared.options.settings import Settings
from adapters.shared.peer_credentials import peer_pid
from core.defaults import RUNTIME_DIRECTORY
from core.dns.queriers import RelayClient
from core.kernel.desired_interfaces import dns_server_for
from core.kernel.plan import AttachmentId
from core.types import address_text, cidr_of, subnet_of

CLEANUP_S = 5.0
"""The interval at which the published ports of exited containers are removed."""


class Call(NamedTuple):
    """The context of an invocation, apart from its JSON input."""

    netns: str
    pid: int
    """The PID of the plugin binary; 0 if it is unknown."""


class NetavarkPlugin(AgentPart):
    """The agent's side of the netavark plugin."""

    def __init__(
        self,
        settings: Settings,
        connector: Connector,
        state: AttachmentReader,
        ports: PublishedPorts,
        dns_server: DnsServerProcess | None = None,
    ) -> None:
        self._dns_server = dns_server
        self._connector = connector
        self._state = state
        self._ports = ports
        runtime = str(settings.runtime)
        self._runtime = "" if runtime == RUNTIME_DIRECTORY else runtime
        """The directory of the agent's socket if it is not the usual one."""

    def routes(self) -> Iterable[Route]:
        """Return the route to which the plugin binary posts."""
        return (Route("POST", "/netavark", self.serve, Audience.ROOT),)

    async def serve(self, request: web.Request) -> web.Response:
        """Handle a request from the plugin binary."""
        return response(*await self.answer(await request.read(), _peer_pid(request)))

    async def answer(self, body: bytes, pid: int = 0) -> tuple[bool, dict[str, Any] | None]:
        """Return whether an invocation succeeded, and the JSON for the plugin to print; None for no output.

        `pid` is that of the plugin binary.
        """
        variables, stdin = split(body)
        try:
            command = _COMMANDS.get(variables.get("COMMAND", ""))
            if command is None:
                raise CniError(BAD_VARIABLE, "unknown subcommand: expected create, setup or teardown")
            return True, await command(self, Call(variables.get("NETNS", ""), pid), read_object(stdin))
        except CniError as error:
            return False, {"error": f"weave: {with_short_ids(str(error))}"}

    async def _create(self, _call: Call, network: Json) -> dict[str, Any]:
        definition = created(network, self._state.config)
        if self._runtime:
            definition["options"].setdefault(RUNTIME, self._runtime)
        subnets = [subnet_of(item["subnet"]) for item in definition.get("subnets") or ()]
        if subnets and not definition.get("internal"):
            # Otherwise Podman would record a gateway address that does not exist.
            await self._connector.gateways(tuple(f"net:{subnet}" for subnet in subnets))
            gateways = {
                str(cidr_of(cidr).subnet): address_text(cidr_of(cidr).address) for cidr in self._state.exposed()
            }
            definition["subnets"] = [{"subnet": text, "gateway": gateways.get(text)} for text in map(str, subnets)]
        return definition

    async def _setup(self, call: Call, request: Json) -> dict[str, Any]:
        attachment, requested = _attachment(request), wanted(request, self._state.config)
        # This is not a valid CNI network name, so CNI's GC leaves these containers alone.
        name = f"netavark/{part(request, 'network').get('name')}"
        if self._dns_server is not None:
            await self._dns_server.wait_until_serving()
        async with self._connector.turns.at(*attachment):
            try:
                result = await self._connector.connect(attachment, call.netns, name, requested)
                await self._publish(request, result)
            except BaseException:
                await self._connector.undo(attachment)
                raise
        is_served = self._state.config.dns and uses_dns(request) and not part(request, "network").get("internal")
        servers = []
        if is_served:
            servers = await self._dns_servers(call, attachment[0], tuple(cidr for cidr, _ in result.addresses))
        return {
            "interfaces": {attachment[1]: _interface(result)},
            "dns_server_ips": servers,
            "dns_search_domains": [self._state.config.domain.rstrip(".")] if servers else [],
        }

    async def _dns_servers(self, call: Call, container: str, cidrs: tuple[str, ...]) -> list[str]:
        """Return the servers for a container's `resolv.conf`. Those of `--dns` are reached through a relay."""
        user_servers, ours = await asyncio.to_thread(user_dns_servers, call.pid, container), dns_server_for(cidrs)
        relay, relays = relay_to(user_servers, call.netns, ours), self._dns_server and self._dns_server.relays
        if relay and relays:
            if not await relays.set(container, replace(relay, client=RelayClient(cidrs))):
                return [relay.address]
            relays.remove(container)
        return dns_servers(user_servers, ours)

    async def _teardown(self, _call: Call, request: Json) -> None:
        await self._connector.remove(_attachment(request), is_chosen=bool(request["network_options"].get("static_ips")))
        await self._ports.update(self._state.addresses)

    async def _publish(self, request: Json, result: Result) -> None:
        """Publish a container's ports, unless its network is internal. Raises: CniError."""
        addresses = [cidr for cidr, _ in result.addresses]
        listeners = listeners_of(request, (cidr.partition("/")[0] for cidr in addresses))
        if listeners and not request["network"].get("internal"):
            # The host needs an overlay address from which to reach the container.
            await self._connector.gateways(addresses)
            await self._ports.update(self._state.addresses, listeners)

    async def run(self) -> None:
        """Periodically remove stale published ports."""
        while True:
            await asyncio.sleep(until_tick_s(CLEANUP_S))
            await self.unpublish_stale()

    async def unpublish_stale(self) -> None:
        """Unpublish the ports of containers that exited without a teardown, and restore any missing rules."""
        with contextlib.suppress(CniError):
            # The next call tries again.
            await self._ports.update(self._state.addresses)


def _peer_pid(request: web.Request) -> int:
    """Return the process at the other end of a Unix socket; 0 if it has disconnected. Source: unix(7)."""
    connection = request.get_extra_info("socket")
    return 0 if connection is None else peer_pid(connection)


def _attachment(request: Json) -> AttachmentId:
    """Return container and interface of a call. Raises: CniError."""
    try:
        return str(request["container_id"]), str(request["network_options"]["interface_name"])
    except (KeyError, TypeError) as error:
        raise CniError(BAD_VARIABLE, "container_id or network_options.interface_name is missing") from error


def _interface(result: Result) -> dict[str, Any]:
    subnets = [{"ipnet": cidr, **({"gateway": gateway} if gateway else {})} for cidr, gateway in result.addresses]
    return {"mac_address": result.interfaces[-1].mac, "subnets": subnets}


_COMMANDS: dict[str, Callable[[NetavarkPlugin, Call, Json], Awaitable[dict[str, Any] | None]]] = {
    "create": NetavarkPlugin._create,
    "setup": NetavarkPlugin._setup,
    "teardown": NetavarkPlugin._teardown,
}
