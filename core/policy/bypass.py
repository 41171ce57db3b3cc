"""Finds the traffic of Docker containers that bypasses network policies.

Policies are enforced on a container's interface on the overlay. Docker gives most containers a second interface on one
of its own bridges, which has their default route and their published ports.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from core.containers.index import all_containers
from core.defaults import DNS_SERVER_SUBNET, ENDPOINT
from core.facts.index import FactIndex
from core.facts.types import ContainerRecord
from core.policy.compiler import Tables
from core.types import Address, Cidr, PeerName, cidr_of, is_v4

OVERLAY_ROUTES = (DNS_SERVER_SUBNET, "224.0.0.0/4")
"""The routes through the overlay besides those to a container's subnets."""


def remedy(containers: Iterable[ContainerRecord]) -> str:
    """Return how to remove the second interface. The proxy is named only if a container is not on a Docker network."""
    text = (
        "to run a container without that interface, put it only on networks of the driver weavenet that have "
        "'internal: true' (--internal)"
    )
    uses_proxy = any(not holder.startswith(ENDPOINT) for record in containers for holder in record.holders)
    return f"{text}, or use 'docker run --net=none' through the proxy" if uses_proxy else text


def selected_with_bypass(facts: FactIndex, tables: Tables) -> Iterator[tuple[PeerName, ContainerRecord]]:
    """Yield the containers of all hosts that a policy selects and that have another interface. O(containers)."""
    for peer, _, record in all_containers(facts) if tables.policies else ():
        workloads = filter(None, (tables.classes.workloads.get((peer, holder)) for holder in record.holders))
        if record.other_networks and any(
            tables.selecting(workload, is_into=is_into) for workload in workloads for is_into in (True, False)
        ):
            yield peer, record


def network_towards(source: ContainerRecord, address: Address) -> str:
    """Return the Docker network through which a container sends to an address; empty if it uses the overlay.

    The longest prefix wins, as in the container's routing table. Only IPv4 routes of Docker's networks are known.
    """
    routes = [(cidr, "") for cidr in map(cidr_of, (*source.addresses, *OVERLAY_ROUTES))]
    routes += [(cidr, network) for network, cidr in _other_addresses(source)]
    matches = [(cidr.prefix, network) for cidr, network in routes if address in cidr.subnet]
    if matches:
        return max(matches, key=lambda match: match[0])[1]
    return source.default_route if is_v4(address) else ""


def networks_text(record: ContainerRecord) -> str:
    """Name the other interfaces of a container."""
    return " and ".join(network_text(text.partition(" ")[0]) for text in record.other_networks)


def network_text(network: str) -> str:
    """Name one of Docker's networks."""
    if network == "bridge":
        return "Docker's bridge docker0"
    return f"Docker's bridge {network}" if network == "docker_gwbridge" else f"Docker's own network {network}"


def _other_addresses(record: ContainerRecord) -> Iterator[tuple[str, Cidr]]:
    for network, _, text in (item.partition(" ") for item in record.other_networks):
        try:
            yield network, cidr_of(text)
        except ValueError:
            # The address is unknown.
            continue
