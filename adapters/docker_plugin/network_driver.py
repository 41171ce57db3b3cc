"""The libnetwork network driver: connects containers on Docker networks to weavenet.

For each endpoint, the agent creates a veth pair. Docker moves one end into the container, renames it `ethwe0`, and
assigns the address from the IPAM driver. All networks share one virtual switch, and are isolated by their subnets.

Source: libnetwork, docs/remote.md.
"""

import ipaddress
from collections.abc import Awaitable, Callable

from adapters.docker_plugin.joins import Joins
from adapters.docker_plugin.networks import GENERIC, MULTICAST_SUBNET, Networks, wants_multicast, wants_relay
from adapters.docker_plugin.request_fields import Body, PluginError, identity, mapping, text
from adapters.shared.agent_client import Agent, AgentError
from adapters.shared.http_client import RequestError
from adapters.shared.options.docker_plugin import LOCAL
from core.defaults import DNS_SERVER_SUBNET, ENDPOINT, IFNAME
from core.kernel.ifnames_and_macs import inner_ifname, mac_of_endpoint
from core.log_level import LogLevel, WriteLog

CONNECTED = 1
"""libnetwork's route type for a route without a next hop."""
DOCKER_SPACE = "LocalDefault"
"""The address space of Docker's own IPAM driver."""
NODE = 1
"""libnetwork's discovery type for another host."""

Inspect = Callable[[str], Awaitable[Body]]
"""Fetches the description of a network from Docker. Raises: PluginError."""


class NetworkDriver:
    """One network driver for one Docker daemon."""

    IFNAME_PREFIX = IFNAME
    ROUTES: tuple[str, ...] = (MULTICAST_SUBNET, DNS_SERVER_SUBNET)
    IS_NAMED = False

    def __init__(
        self,
        scope: str,
        agent: Agent,
        networks: Networks,
        *,
        inspect: Inspect,
        multicast: bool,
        free_later: Callable[[str], None],
        on_discovered: Callable[[str], Awaitable[None]],
        log: WriteLog,
        joins: Joins | None = None,
    ) -> None:
        """`multicast` is the default for networks without that option. `on_discovered` gets a new host's address.

        `free_later` gets the ID of an endpoint whose interface could not be removed. `joins` is None if the
        agent does not follow Docker's containers.
        """
        self._scope = scope
        self._agent = agent
        self._networks = networks
        self._inspect = inspect
        self._multicast = multicast
        self._free_later = free_later
        self._on_discovered = on_discovered
        self._log = log
        self._joins = joins

    async def capabilities(self, _body: Body) -> Body:
        """Return the scope of the driver's networks: this host, or the swarm."""
        return {"Scope": self._scope, "ConnectivityScope": self._scope}

    async def allocate_network(self, body: Body) -> Body:
        """Accept a swarm network. Docker replaces the user's options with the response, so they are echoed."""
        identity(body, "NetworkID")
        options = mapping(body, "Options")
        wants_multicast(options, self._multicast, self._log)
        return {"Options": options}

    async def free_network(self, body: Body) -> Body:
        """Accept the removal of a swarm network."""
        identity(body, "NetworkID")
        return {}

    async def create_network(self, body: Body) -> Body:
        """Store the options of a network. Raises: PluginError."""
        network = identity(body, "NetworkID")
        if body.get("IPv6Data"):
            raise PluginError("this driver does not support IPv6: remove --ipv6 and any IPv6 subnets")
        self._warn_about_builtin_ipam(body)
        for pool in _ipv4_pools(body):
            self._networks.end_creation(str(pool.get("Pool")))
        options = mapping(mapping(body, "Options"), GENERIC)
        self._store(network, options)
        return {}

    async def delete_network(self, body: Body) -> Body:
        """Delete the options of a network. It may have been created on another host. Raises: PluginError."""
        self._networks.remove(identity(body, "NetworkID"))
        return {}

    async def create_endpoint(self, body: Body) -> Body:
        """Create the interface of an endpoint. Raises: PluginError."""
        network, endpoint = identity(body, "NetworkID"), identity(body, "EndpointID")
        if body.get("Interface") is None:
            raise PluginError("the request has no Interface: this driver does not allocate addresses itself")
        interface = mapping(body, "Interface")
        address = text(interface, "Address")
        if text(interface, "AddressIPv6"):
            raise PluginError("this driver does not support IPv6")
        mac, response = mac_for(endpoint, interface)
        is_wanted = await self._wants_multicast(network)
        addresses = (_checked_cidr(address),) if address else ()
        await self._agent.attach(ENDPOINT + endpoint, "", addresses, multicast=is_wanted, mac=mac)
        return {"Interface": response}

    async def delete_endpoint(self, body: Body) -> Body:
        """Remove the interface of an endpoint. Raises: PluginError."""
        endpoint = identity(body, "EndpointID")
        if self._joins is not None:
            # This request follows `Leave`, and also a failed `Join`.
            self._joins.leave(endpoint)
        try:
            await self._agent.gone(ENDPOINT + endpoint)
        except AgentError:
            # Docker does not retry this request after an error, so the interface must be removed later.
            self._free_later(endpoint)
            raise
        return {}

    async def endpoint_info(self, body: Body) -> Body:
        """Return no further details of an endpoint."""
        identity(body, "EndpointID")
        return {"Value": {}}

    async def join(self, body: Body) -> Body:
        """Return the interface that Docker must move into the container, and its routes. Raises: PluginError."""
        network, endpoint = identity(body, "NetworkID"), identity(body, "EndpointID")
        sandbox = text(body, "SandboxKey")
        has_multicast = await self._wants_multicast(network)
        subnets = [subnet for subnet in self.ROUTES if has_multicast or subnet != MULTICAST_SUBNET]
        routes = [
            {"Destination": subnet, "RouteType": CONNECTED, "NextHop": ""}
            for subnet in self._networks.claim_routes(subnets, endpoint, sandbox)
        ]
        if self._joins is not None:
            await self._joins.join(network, endpoint, sandbox, is_named=self.IS_NAMED)
        return {
            "InterfaceName": {"SrcName": inner_ifname(ENDPOINT + endpoint, IFNAME), "DstPrefix": self.IFNAME_PREFIX},
            "Gateway": "",
            "DisableGatewayService": False,
            "StaticRoutes": routes,
        }

    async def leave(self, body: Body) -> Body:
        """Handle a container leaving. Docker has moved the interface out, and will request its removal."""
        self._networks.forget_routes(identity(body, "EndpointID"))
        return {}

    async def discover_new(self, body: Body) -> Body:
        """Handle the discovery of another host. Raises: PluginError."""
        data = mapping(body, "DiscoveryData") if body.get("DiscoveryType") == NODE else {}
        address = text(data, "Address")
        if address and data.get("Self") is not True:
            await self._on_discovered(address)
        return {}

    async def discover_delete(self, _body: Body) -> Body:
        """Ignore a host's departure. It may return, and the agent detects that itself."""
        return {}

    def _warn_about_builtin_ipam(self, body: Body) -> None:
        spaces = [pool.get("AddressSpace") for pool in _ipv4_pools(body)]
        if self._scope == LOCAL and DOCKER_SPACE in spaces:
            text = "a network uses Docker's own IPAM driver, so its addresses may conflict with those on other hosts"
            self._log(LogLevel.WARNING, f"{text}: recreate it with --ipam-driver set to the same value as --driver")

    async def _wants_multicast(self, network: str) -> bool:
        known = self._networks.multicast(network)
        if known is not None:
            return known
        # Another swarm node created the network, or the state file was lost.
        try:
            self._store(network, mapping(await self._inspect(network), "Options"))
        except RequestError as error:
            self._log(LogLevel.WARNING, f"options of network {network[:12]} are unknown, using the defaults: {error}")
            return self._multicast
        return bool(self._networks.multicast(network))

    def _store(self, network: str, options: Body) -> None:
        """Store a network with its options. Raises: PluginError."""
        multicast = wants_multicast(options, self._multicast, self._log)
        self._networks.add(network, multicast=multicast, relay=wants_relay(options))


def mac_for(endpoint: str, interface: Body) -> tuple[str, Body]:
    """Return the MAC address of an endpoint, and what the response has about it. Raises: PluginError."""
    if mac := text(interface, "MacAddress").lower():
        # Docker fails if the response repeats a MAC address that Docker itself has chosen.
        return mac, {}
    mac = mac_of_endpoint(endpoint)
    return mac, {"MacAddress": mac}


def _checked_cidr(address: str) -> str:
    """Raises: PluginError."""
    try:
        ipaddress.IPv4Interface(address)
    except ValueError as error:
        raise PluginError(f"Address is not an IPv4 address with a prefix length: {address:.80}") from error
    return address


def _ipv4_pools(body: Body) -> list[Body]:
    data = body.get("IPv4Data")
    return [item for item in data if isinstance(item, dict)] if isinstance(data, list) else []
