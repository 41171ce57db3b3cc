"""The network driver `weavenet`, whose networks span hosts by their name (`core.networks`).

Docker tells no driver the name of a network while it chooses the subnet. These networks therefore use Docker's `null`
IPAM driver, and the agent chooses each address when Docker creates the endpoint. By then the API knows the name.
Source: Docker 20.10 and 28.
"""

from adapters.docker_plugin.network_driver import NetworkDriver, mac_for
from adapters.docker_plugin.networks import MULTICAST_SUBNET
from adapters.docker_plugin.request_fields import Body, PluginError, identity, mapping, text
from adapters.shared.docker.networks import RANGE_ADVICE
from adapters.shared.host_network import overlap
from core.defaults import ENDPOINT, POSITION_OPTION
from core.types import cidr_of

NULL_SPACE = "null"
"""The address space of Docker's `null` IPAM driver."""
USE_NULL = "create it with '--ipam-driver null', or in Compose with 'ipam: {driver: \"null\"}'"
FIXED = "for fixed subnets and addresses, use the driver weavemesh, or let 'weave compose-up' keep the bridge"
NO_IPV6 = "the driver weavenet does not support IPv6: remove --ipv6, or 'enable_ipv6' in Compose"


class NamedNetworkDriver(NetworkDriver):
    """Containers get `eth0`, `eth1`, … as on Docker's own networks. They query DNS only through their relay."""

    IFNAME_PREFIX = "eth"
    ROUTES = (MULTICAST_SUBNET,)
    IS_NAMED = True

    async def create_network(self, body: Body) -> Body:
        """Store the options of a network that leaves its addresses to this driver. Raises: PluginError."""
        if body.get("IPv6Data"):
            raise PluginError(NO_IPV6)
        pools = body.get("IPv4Data")
        spaces = (
            [item.get("AddressSpace") for item in pools if isinstance(item, dict)] if isinstance(pools, list) else []
        )
        if not spaces:
            raise PluginError("the driver weavenet needs IPv4: remove --ipv4=false, or 'enable_ipv4' in Compose")
        if spaces != [NULL_SPACE]:
            raise PluginError(f"the driver weavenet chooses the subnet of a network itself: {USE_NULL}; {FIXED}")
        return await super().create_network(body)

    async def create_endpoint(self, body: Body) -> Body:
        """Create the interface of an endpoint, and return its address. Raises: PluginError."""
        network, endpoint = identity(body, "NetworkID"), identity(body, "EndpointID")
        interface = mapping(body, "Interface")
        if text(interface, "AddressIPv6"):
            raise PluginError(NO_IPV6)
        if text(interface, "Address"):
            raise PluginError(
                f"the driver weavenet chooses addresses itself, so it refuses --ip and 'ipv4_address'; {FIXED}"
            )
        name = await self._name_of(network)
        mac, response = mac_for(endpoint, interface)
        is_wanted = await self._wants_multicast(network)
        position = str(mapping(body, "Options").get(POSITION_OPTION, ""))
        cidr = await self._agent.attach(
            ENDPOINT + endpoint, "", (), multicast=is_wanted, mac=mac, network=name, position=position
        )
        if route := overlap(cidr):
            await self.delete_endpoint(body)
            raise PluginError(
                f"the subnet {cidr_of(cidr).subnet} of the network {name} overlaps this host's route to {route}: "
                f"{RANGE_ADVICE}"
            )
        if self._joins is not None:
            self._joins.hosts_files.created(endpoint, cidr.partition("/")[0])
        return {"Interface": {"Address": cidr, **response}}

    async def endpoint_info(self, body: Body) -> Body:
        """Return no further details of an endpoint, whose line Docker has just written to /etc/hosts."""
        if self._joins is not None:
            await self._joins.hosts_files.repair(identity(body, "EndpointID"))
        return await super().endpoint_info(body)

    async def delete_endpoint(self, body: Body) -> Body:
        """Remove the interface of an endpoint, and its line in /etc/hosts. Raises: PluginError."""
        if self._joins is not None:
            await self._joins.hosts_files.remove(identity(body, "EndpointID"), self._joins.docker_directory)
        return await super().delete_endpoint(body)

    async def _name_of(self, network: str) -> str:
        """Return the name of a network. It is saved, because the API is down while the daemon starts."""
        if not self._networks.name_of(network):
            try:
                self._networks.set_name(network, text(await self._inspect(network), "Name"))
            except PluginError as error:
                raise PluginError(f"cannot read the name of network {network[:12]}: {error}; try again") from error
        if not self._networks.name_of(network):
            raise PluginError(f"Docker reports no name for network {network[:12]}: create it again")
        return self._networks.name_of(network)
