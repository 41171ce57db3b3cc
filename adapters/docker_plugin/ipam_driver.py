"""The libnetwork IPAM driver: allocates addresses for Docker networks from the agent's address range.

A pool is the subnet and range from which one Docker network gets its addresses. The driver stores nothing about pools,
because the pool ID encodes both values: `weave-<subnet>-<range>`. Pools therefore survive agent restarts.

Docker requires a gateway, but weavenet's subnets have none. The driver returns the subnet's network address as the
gateway, because no container can get that address.

The agent allocates each address under a holder name. Docker's requests do not identify the container, so the driver
chooses a random name, which it needs again to release the address. If this process has restarted since the allocation,
it looks the name up in the agent's list of allocations (leases).

While Docker creates a network, it requests the addresses of `--gateway` and `--aux-address`. These are reserved, and
all hosts share them (`core.ipam.allocation.reserved_addresses`).

Source: Weave Net's plugin/ipam.
"""

import asyncio
import contextlib
import ipaddress
import secrets
from collections.abc import Callable
from http import HTTPStatus

from adapters.docker_plugin.networks import Networks
from adapters.docker_plugin.request_fields import Body, PluginError, address, network, text
from adapters.shared.agent_client import Agent, AgentError
from adapters.shared.docker.stuck_allocations import fail_if_stuck
from core.defaults import DOCKER_IDENT_PREFIX, RESERVED_IDENT_PREFIX

Subnet = ipaddress.IPv4Network
PREFIX = "weave-"
HOLDER = DOCKER_IDENT_PREFIX
GATEWAY = "com.docker.network.gateway"
OFFERS_MAX = 8
"""How many times the default subnet may be offered unsuccessfully. Docker may create networks concurrently."""
RESERVE_PAUSES_S = (1.0, 2.0)
"""The pauses after a refused reservation, during which the lease of another host's simultaneous one can arrive."""
SPACES = {"LocalDefaultAddressSpace": "weavelocal", "GlobalDefaultAddressSpace": "weaveglobal"}


class IpamDriver:
    """The IPAM driver for one Docker daemon."""

    def __init__(
        self,
        agent: Agent,
        default_subnet: str,
        free_later: Callable[[str], None],
        networks: Networks,
        remedy: Callable[[str], str] = lambda _: "",
    ) -> None:
        """`default_subnet` is used for networks without a subnet; it is empty if allocation is disabled.

        `free_later` is called with each address that could not be released. `networks` are those that Docker has
        created. `remedy` returns why no address can be allocated in a subnet, if that is known.
        """
        self._agent = agent
        self._default_subnet = default_subnet
        self._free_later = free_later
        self._networks = networks
        self._remedy = remedy
        self._created_count = 0
        """The number of created networks when the default subnet was last offered."""
        self._offers = 0
        """The number of offers since then, during which Docker neither created a network nor released a pool."""
        self._holders: dict[str, str] = {}

    async def capabilities(self, _body: Body) -> Body:
        """Report that the driver needs neither MAC addresses nor request replay."""
        return {"RequiresMACAddress": False, "RequiresRequestReplay": False}

    async def address_spaces(self, _body: Body) -> Body:
        """Return the names of the address spaces."""
        return SPACES

    async def request_pool(self, body: Body) -> Body:
        """Return the ID and subnet of a pool. Raises: PluginError."""
        if body.get("V6"):
            raise PluginError("this driver does not support IPv6: remove --ipv6 and any IPv6 subnets")
        pool, sub_pool = text(body, "Pool"), text(body, "SubPool")
        if not pool and not self._default_subnet:
            raise PluginError("IP address allocation is disabled, so there is no default subnet: set --subnet")
        if sub_pool and not pool:
            raise PluginError("--ip-range requires a subnet that contains it: set --subnet")
        subnet = network(pool or self._default_subnet, "the subnet")
        ip_range = network(sub_pool, "the range") if sub_pool else subnet
        if not pool:
            self._count_offer(subnet)
        if not ip_range.subnet_of(subnet):
            raise PluginError(f"the range {ip_range} is not part of the subnet {subnet}")
        self._networks.begin_creation(str(subnet))
        return {"PoolID": pool_id(subnet, ip_range), "Pool": str(subnet), "Data": {GATEWAY: str(subnet)}}

    def _count_offer(self, subnet: Subnet) -> None:
        """Count an offer of the default subnet, and refuse after too many.

        If the host already has a route to the subnet, Docker 26 and older reject the offer and retry forever.
        Raises: PluginError. Source: libnetwork, network.go, requestPoolHelper.
        """
        if self._created_count != self._networks.created_count:
            self._created_count, self._offers = self._networks.created_count, 0
        self._offers += 1
        if self._offers > OFFERS_MAX:
            self._offers = 0
            why = "this host has a route to it, as after 'weave expose', or a DNS server in it"
            raise PluginError(f"Docker rejects the default subnet: {why}; to use it anyway, set --subnet {subnet}")

    async def release_pool(self, body: Body) -> Body:
        """Accept the release of any pool."""
        self._offers = 0
        with contextlib.suppress(PluginError):
            self._networks.end_creation(str(parse_pool(text(body, "PoolID"))[0]))
        return {}

    async def request_address(self, body: Body) -> Body:
        """Allocate a free address, or the one that Docker requests. Raises: PluginError."""
        subnet, ip_range = parse_pool(text(body, "PoolID"))
        wanted = text(body, "Address")
        if wanted and address(wanted, "Address") == subnet.network_address:
            return {"Address": str(subnet), "Data": {}}
        if remedy := self._remedy(str(subnet)):
            raise PluginError(remedy)
        ip = address(wanted, "Address") if wanted else await self._allocate(ip_range)
        if ip not in subnet:
            raise PluginError(f"{ip} is not in the subnet {subnet}")
        cidr = f"{ip}/{subnet.prefixlen}"
        if wanted and self._networks.is_being_created(str(subnet)):
            await self._reserve(cidr)
        elif wanted:
            self._holders[str(ip)] = await self._claim(HOLDER, cidr)
        return {"Address": cidr, "Data": {}}

    async def _claim(self, prefix: str, cidr: str) -> str:
        """Claim an address for a new holder, and return its name."""
        holder = prefix + secrets.token_hex(8)
        await fail_if_stuck(self._agent, holder, self._agent.claim(holder, cidr))
        return holder

    async def _reserve(self, cidr: str) -> None:
        """Reserve an address for a new network. The holder is not remembered, because it may have got no lease."""
        for pause_s in (*RESERVE_PAUSES_S, None):
            try:
                await self._claim(RESERVED_IDENT_PREFIX, cidr)
                return
            except AgentError as error:
                if pause_s is None or error.status != HTTPStatus.BAD_REQUEST:
                    raise
                await asyncio.sleep(pause_s)

    async def _allocate(self, ip_range: Subnet) -> ipaddress.IPv4Address:
        """Lease a free address that no network reserves. Raises: PluginError.

        A reserved address becomes free when the host that has leased it removes its network. This host then keeps the
        lease in its place, so the loop meets each reserved address at most once.
        """
        while True:
            holder = HOLDER + secrets.token_hex(8)
            cidr, *_ = await fail_if_stuck(self._agent, holder, self._agent.allocate(holder, str(ip_range)))
            ip = address(cidr.partition("/")[0], "the agent's response")
            self._holders[str(ip)] = holder
            if not self._networks.is_reserved(str(ip)):
                return ip

    async def release_address(self, body: Body) -> Body:
        """Release an address. This is idempotent, because Docker repeats some requests.

        Raises: PluginError.
        """
        subnet, _ = parse_pool(text(body, "PoolID"))
        ip = address(text(body, "Address"), "Address")
        if ip == subnet.network_address:
            return {}
        try:
            holder = self._holders.get(str(ip)) or await self._holder_of(str(ip))
            if holder:
                await self._agent.free(holder, str(ip))
        except AgentError:
            # Docker does not retry this request after an error, so the address must be released later.
            self._free_later(str(ip))
            raise
        self._holders.pop(str(ip), None)
        return {}

    async def _holder_of(self, ip: str) -> str:
        leases = await self._agent.leases()
        return next((lease.holder for lease in leases if lease.address == ip and lease.holder.startswith(HOLDER)), "")


def pool_id(subnet: Subnet, ip_range: Subnet) -> str:
    """Return the ID of a pool."""
    return f"{PREFIX}{subnet}-{ip_range}"


def parse_pool(value: str) -> tuple[Subnet, Subnet]:
    """Return the subnet and the range of a pool. Raises: PluginError."""
    parts = value.removeprefix(PREFIX).split("-")
    if not value.startswith(PREFIX) or len(parts) != 2:
        raise PluginError(f"unknown address pool {value:.80}")
    return network(parts[0], "the pool's subnet"), network(parts[1], "the pool's range")
