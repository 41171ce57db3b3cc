"""Checks the part of invariant I39 that requires a host to get the overlay addresses that its services need.

A host needs an address in the subnet of each healthy endpoint that it runs or forwards to, and in the named network of
each service that it listens for. It may lack one only if no host can grant it (`address_requests`), or if it has no
room in that network (`availability`). `service_availability` requires the forwarding once the address is there.
"""

from collections.abc import Iterator

from core.types import Subnet, cidr_of
from sim.checks.deadlines import Conditions, Rule
from sim.checks.service_availability import Endpoint, endpoints_on, has_address_for, informed_hosts, subnet_of_endpoint
from sim.expected.services import Promised, name_of
from sim.world.host import Host


def serving_hosts_get_addresses(conditions: Conditions) -> Iterator[str]:
    """Without an address, a host can neither check an endpoint nor forward to it."""
    for number, promised, informed in informed_hosts(conditions):
        if promised.is_gone:
            continue
        endpoints = [endpoint for host in informed for endpoint in endpoints_on(conditions.simulation, host, promised)]
        healthy = [endpoint for endpoint in endpoints if endpoint.is_healthy]
        missing = _missing_network if promised.network else _missing_subnets
        for host in informed:
            for place in missing(conditions, host, promised, healthy):
                yield f"{host.name} has no address in {place} for service {name_of(number)}, although one is free"


# A request may wait for as long as I31 allows.
RULES = (Rule("I39", serving_hosts_get_addresses, deadline_s=35),)


def _missing_subnets(conditions: Conditions, host: Host, promised: Promised, healthy: list[Endpoint]) -> Iterator[str]:
    """Yield the subnets of the allocation range in which a host needs an address, and could have one."""
    for endpoint in healthy:
        subnet = subnet_of_endpoint(endpoint)
        if subnet is None or _has_address_in(host, subnet, promised):
            continue
        is_needed = endpoint.host is host or _must_forward(conditions, host, promised, endpoint)
        if is_needed and conditions.requests.can_host_get_address(host, subnet):
            yield str(subnet)


def _missing_network(conditions: Conditions, host: Host, promised: Promised, healthy: list[Endpoint]) -> Iterator[str]:
    """Yield a service's named network if a host needs an address in it, and could have one."""
    is_needed = promised.listens_on(host.config.peer) or any(endpoint.host is host for endpoint in healthy)
    is_missing = is_needed and not conditions.joined.addresses_in(promised.network, host)
    if is_missing and conditions.availability.has_room_for_host(host, promised.network):
        yield f"the network {promised.network}"


def _has_address_in(host: Host, subnet: Subnet, promised: Promised) -> bool:
    """A container can reply only to an address inside its subnet. The gateway of a return path needs its prefix too."""
    cidrs = [cidr_of(item.cidr) for item in host.kernel.exposed()]
    if promised.keeps_client_address:
        return any(cidr.subnet == subnet for cidr in cidrs)
    return any(cidr.address in subnet for cidr in cidrs)


def _must_forward(conditions: Conditions, host: Host, promised: Promised, endpoint: Endpoint) -> bool:
    """Return whether a host listens for a service, and must have learned that another host's endpoint is healthy."""
    is_checked = has_address_for(endpoint.host, endpoint.address)
    return promised.listens_on(host.config.peer) and is_checked and conditions.paths.is_dependable(host, endpoint.host)
