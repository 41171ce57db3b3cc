"""Derives the settings of the DNS relays from Docker's descriptions of its containers. Does no I/O.

A description is the output of `docker inspect`, or the stored configuration, which has the same fields.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace

from adapters.shared.dns.relay import RelayClient
from adapters.shared.docker.container import DockerContainer
from adapters.shared.docker.dns_names import SERVICE
from core.ordered_set import OrderedSet

PROJECT = "com.docker.compose.project"
WITHOUT_NAMES = ("bridge", "host", "none")
"""Docker's predefined networks, on which it resolves no names."""


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A container on one Docker network."""

    identity: str
    """Empty while the container is stopped, as are the addresses."""
    cidr: str
    addresses: tuple[str, ...]
    names: tuple[str, ...]
    """The container's name and aliases, in lower case."""
    links: tuple[tuple[str, str], ...]
    """The name of each linked container, and its alias."""


@dataclass(frozen=True, slots=True)
class Container:
    """What the relays depend on, of one container."""

    name: str
    project: str
    service: str
    dns_servers: tuple[str, ...]
    endpoints: Mapping[str, Endpoint]
    """By the name of the network."""

    def without(self, endpoint: str) -> Container:
        """Return the container after an endpoint, given by its ID, has left it."""
        endpoints = {
            name: replace(item, identity="", cidr="", addresses=()) if item.identity == endpoint else item
            for name, item in self.endpoints.items()
        }
        return replace(self, endpoints=endpoints)


def container_of(inspected: DockerContainer) -> Container:
    """Extract the relevant parts of a description."""
    name, endpoints = inspected.name.lower(), {}
    for network, settings in inspected.networks.items():
        names = (name, *(alias.lower() for alias in settings.aliases))
        links = tuple(_link(link.lower()) for link in settings.links)
        if inspected.state.is_running:
            cidr = f"{settings.address}/{settings.prefix_length or 32}" if settings.address else ""
            addresses = tuple(filter(None, (settings.address, settings.ipv6_address)))
            endpoints[network] = Endpoint(settings.endpoint_id, cidr, addresses, names, links)
        else:
            endpoints[network] = Endpoint("", "", (), names, links)
    project, service = inspected.labels.get(PROJECT, ""), inspected.labels.get(SERVICE, "").lower()
    return Container(name, project, service, inspected.dns_servers, endpoints)


def by_network(containers: Iterable[Container]) -> dict[str, dict[str, Container]]:
    """Return the containers of each network, by name."""
    index: dict[str, dict[str, Container]] = {}
    for container in containers:
        for network in container.endpoints:
            index.setdefault(network, {})[container.name] = container
    return index


def client_for(
    container: Container,
    index: Mapping[str, Mapping[str, Container]],
    relayed: Collection[str],
    joining: Iterable[str] = (),
) -> RelayClient:
    """Describe a container to its relay.

    `index` is the result of `by_network`. `relayed` has the names of the networks with relays. `joining` are the
    container's addresses that its description does not have yet.
    """
    shared = [network for network in container.endpoints if network in relayed]
    private: dict[str, OrderedSet[str]] = {}
    for network, endpoint in container.endpoints.items():
        members = index.get(network, {})
        for target, alias in endpoint.links:
            # Compose links a service under its own name, which keeps resolving to all replicas.
            if target in members and alias not in (target, members[target].service):
                private.setdefault(alias, OrderedSet()).add_all(members[target].endpoints[network].addresses)
        if network in relayed or network in WITHOUT_NAMES:
            continue
        for other in members.values():
            # A name that the same container has on a network with a relay may have replicas on other hosts.
            spanning = [name for ours in shared if ours in other.endpoints for name in other.endpoints[ours].names]
            for name in other.endpoints[network].names:
                if name not in spanning or name == other.name:
                    private.setdefault(name, OrderedSet()).add_all(other.endpoints[network].addresses)
    cidrs = dict.fromkeys(filter(None, (*(container.endpoints[network].cidr for network in shared), *joining)))
    names = {name: tuple(addresses) for name, addresses in private.items()}
    return RelayClient(tuple(cidrs), container.name, container.project, names)


def _link(text: str) -> tuple[str, str]:
    """Parse `NAME`, `NAME:ALIAS` or `/NAME:/OWN/ALIAS`."""
    target, _, alias = text.partition(":")
    return target.removeprefix("/"), (alias or target).rpartition("/")[2]
