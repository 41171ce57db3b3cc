"""The IPAM driver for Docker: assigns addresses from the agent's address range to containers on Docker's networks.

A pool needs no stored state, because its id contains everything: `weave-<subnet>-<range>`. So the agent may change.

Docker requires a gateway, but weavenet's subnets have none. The driver names the network address of the subnet, which
no container can get.

Docker does not say for which container it requests an address. So each address is assigned under a name of its own at
the agent. If this process does not know the name, it searches the agent's list.

Source: Weave Net's plugin/ipam.
"""

from __future__ import annotations

import ipaddress
import secrets
from collections.abc import Callable

from adapters.docker_plugin.networks import Networks
from adapters.docker_plugin.request_fields import Body, PluginError, address, network, text
from adapters.shared.agent_client import Agent, AgentError
from adapters.shared.docker.stuck import fail_if_stuck
from core.defaults import DOCKER_IDENT_PREFIX

Subnet = ipaddress.IPv4Network
PREFIX = "weave-"
HOLDER = DOCKER_IDENT_PREFIX
GATEWAY = "com.docker.network.gateway"
OFFERS_MAX = 8
"""How often the default subnet may be offered without success. Docker may create several networks at the same time."""
SPACES = {"LocalDefaultAddressSpace": "weavelocal", "GlobalDefaultAddressSpace": "weaveglobal"}


class IpamDriver:
    """The IPAM driver for one Docker daemon."""

    def __init__(
        self, agent: Agent, default_subnet: str, free_later: Callable[[str], None], networks: Networks
    ) -> None:
        """`default_subnet` is for networks without a subnet of their own; empty if the agent assigns no addresses.

        `free_later` is called with each address that could not be freed. `networks` are the networks that Docker has
        created.
        """
        self._agent = agent
        self._default_subnet = default_subnet
        self._free_later = free_later
        self._networks = networks
        self._created_count = 0
        """The number of created networks when the default subnet was offered last."""
        self._offers = 0
        """How often it was offered since then, while Docker neither created a network nor released a pool."""
        self._holders: dict[str, str] = {}

    async def capabilities(self, _body: Body) -> Body:
        """Answer that the driver needs no extra data from Docker."""
        return {"RequiresMACAddress": False, "RequiresRequestReplay": False}

    async def address_spaces(self, _body: Body) -> Body:
        """Return the names of the address spaces."""
        return SPACES

    async def request_pool(self, body: Body) -> Body:
        """Return the id and subnet of a pool. Raises: PluginError."""
        if body.get("V6"):
            raise PluginError("this driver does not support IPv6: remove --ipv6 and any IPv6 subnets")
        pool, part = text(body, "Pool"), text(body, "SubPool")
        if not pool and not self._default_subnet:
            raise PluginError("IP address allocation is disabled, so there is no default subnet: set --subnet")
        if part and not pool:
            raise PluginError("--ip-range requires a subnet that contains it: set --subnet")
        subnet = network(pool or self._default_subnet, "the subnet")
        within = network(part, "the range") if part else subnet
        if not pool:
            self._count_offer(subnet)
        if not within.subnet_of(subnet):
            raise PluginError(f"the range {within} is not part of the subnet {subnet}")
        return {"PoolID": pool_id(subnet, within), "Pool": str(subnet), "Data": {GATEWAY: str(subnet)}}

    def _count_offer(self, subnet: Subnet) -> None:
        """Count an offer of the default subnet, and refuse after too many.

        If the host already has a route to the subnet, Docker 26 and older rejects the offer and asks again, without
        end. Raises: PluginError. Source: libnetwork, network.go, requestPoolHelper.
        """
        if self._created_count != self._networks.created_count:
            self._created_count, self._offers = self._networks.created_count, 0
        self._offers += 1
        if self._offers > OFFERS_MAX:
            self._offers = 0
            why = "this host has a route to it, as after 'weave expose', or a DNS server in it"
            raise PluginError(f"Docker rejects the default subnet: {why}; to use it anyway, set --subnet {subnet}")

    async def release_pool(self, _body: Body) -> Body:
        """Accept the release of a pool. There is no state to delete."""
        self._offers = 0
        return {}

    async def request_address(self, body: Body) -> Body:
        """Assign a free address, or the one that Docker requests. Raises: PluginError."""
        subnet, within = parse_pool(text(body, "PoolID"))
        wanted = text(body, "Address")
        if wanted and address(wanted, "Address") == subnet.network_address:
            return {"Address": str(subnet), "Data": {}}
        holder = HOLDER + secrets.token_hex(8)
        if wanted:
            found = address(wanted, "Address")
            if found not in subnet:
                raise PluginError(f"{found} is not in the subnet {subnet}")
            await fail_if_stuck(self._agent, holder, self._agent.claim(holder, f"{found}/{subnet.prefixlen}"))
        else:
            cidr, *_ = await fail_if_stuck(self._agent, holder, self._agent.allocate(holder, str(within)))
            found = address(cidr.partition("/")[0], "the agent's response")
        self._holders[str(found)] = holder
        return {"Address": f"{found}/{subnet.prefixlen}", "Data": {}}

    async def release_address(self, body: Body) -> Body:
        """Free an address. It is no error if it is already free, because Docker repeats some requests.

        Raises: PluginError.
        """
        subnet, _ = parse_pool(text(body, "PoolID"))
        found = address(text(body, "Address"), "Address")
        if found == subnet.network_address:
            return {}
        try:
            holder = self._holders.get(str(found)) or await self._holder_of(str(found))
            if holder:
                await self._agent.free(holder, str(found))
        except AgentError:
            # Docker does not repeat this request after an error, so the address must be freed later.
            self._free_later(str(found))
            raise
        self._holders.pop(str(found), None)
        return {}

    async def _holder_of(self, found: str) -> str:
        leases = await self._agent.leases()
        return next((one.holder for one in leases if one.address == found and one.holder.startswith(HOLDER)), "")


def pool_id(subnet: Subnet, within: Subnet) -> str:
    """Return the id of a pool."""
    return f"{PREFIX}{subnet}-{within}"


def parse_pool(value: str) -> tuple[Subnet, Subnet]:
    """Return subnet and range of a pool. Raises: PluginError."""
    parts = value.removeprefix(PREFIX).split("-")
    if not value.startswith(PREFIX) or len(parts) != 2:
        raise PluginError(f"unknown address pool {value:.80}")
    return network(parts[0], "the pool's subnet"), network(parts[1], "the pool's range")
