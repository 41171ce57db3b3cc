"""Finds the clients that a service may fail although its endpoints are healthy, because no check takes their path.

A caveat is no problem: the agent does not interpret the host's firewall, and does not know who the clients are.
"""

from collections.abc import Iterable, Iterator
from functools import cached_property

from core.attach.exposure import host_addresses
from core.facts.keys import read_attachment_key
from core.facts.types import AttachmentRecord, ServiceRecord
from core.kernel.plan import EXPOSED
from core.mesh.connections.peer_locations import GLOBAL_IPV6
from core.mesh.transports.underlay_and_mtu import addresses_of
from core.services.listen_address import is_on_loopback
from core.services.registry import IMPORT, ServiceRegistry, targets_of
from core.services.target import Target
from core.types import Address, PeerName, address_of, is_v4
from core.wording.peer_names import PeerLabels

DOCKER_BRIDGE_ADDRESS = address_of("172.17.0.1")
"""By default, every Docker host has this address, so none publishes it."""


def import_advice(name: str, network: str) -> str:
    """Return how to move an import to the network of its clients."""
    return (
        f"run 'weave service rm {name}', and import it again with '--network {network}'; "
        "all containers of that network then reach it, and no others"
    )


class Caveats:
    """The caveats for one command or status. The first query is O(hosts)."""

    def __init__(self, registry: ServiceRegistry) -> None:
        self._registry = registry
        self._context = registry.context
        self._labels = PeerLabels(registry.context)

    def of(self, service: ServiceRecord) -> tuple[str, ...]:
        """Return the caveats of a service, each with what to do."""
        if service.kind == IMPORT:
            return (*self._without_clients(service), *self._own_ports(service))
        return tuple(self._unknown_address(service) if service.listen_address else self._ipv6_clients(service))

    def _unknown_address(self, service: ServiceRecord) -> Iterator[str]:
        """Yield a note on a mistyped address, or one of a LAN that the host has left. A floating one may be right."""
        facts, address = self._context.facts, address_of(service.listen_address)
        if is_on_loopback(service.listen_address) or self._serving(service, self._hosts_with(address)):
            return
        hosts = map(PeerName, service.hosts or facts.peers())
        if not any(cidr.address == address for host in hosts for cidr in host_addresses(facts, host)):
            yield (
                f"no host that serves {service.name} is known to have the address {service.listen_address}, and the "
                "port is open only while one has it; check that with 'ip address' there"
            )

    def _without_clients(self, service: ServiceRecord) -> Iterator[str]:
        if not service.network and (networks := self._only_named_networks):
            advice = import_advice(service.name, networks[0] if len(networks) == 1 else "NETWORK")
            yield f"no container reaches {service.name}, because none is on the network weave; {advice}"

    @cached_property
    def _only_named_networks(self) -> list[str]:
        """The networks of all containers; empty if any is on `weave`. O(containers) otherwise."""
        networks: dict[str, None] = {}
        for _, key, attachment in self._context.facts.all(AttachmentRecord):
            if attachment.network:
                networks[attachment.network] = None
            elif read_attachment_key(key)[0] != EXPOSED[0]:
                return []
        return list(networks)

    def _own_ports(self, service: ServiceRecord) -> Iterator[str]:
        """Yield the targets that are ports of an importing host itself.

        A connection is translated only once, so ours skips Docker's DNAT, and enters the host's INPUT chain. The health
        check starts on the host, where Docker's DNAT applies and firewalls accept it.
        """
        for target in targets_of(service.targets):
            if hosts := self._serving(service, self.hosts_at(target)):
                rule = (
                    f"ufw allow in on {self._context.config.bridge} to any port {target.port} proto {service.protocol}"
                )
                yield (
                    f"{target} is a port of {hosts} itself, so containers reach it only if that host's firewall allows "
                    f"them, as after '{rule}'; the health check does not test that. A port that Docker publishes also "
                    "needs Docker's userland proxy, so connect its container to the network instead"
                )

    def _ipv6_clients(self, service: ServiceRecord) -> Iterator[str]:
        """Yield the hosts whose IPv6 clients an export refuses, because DNAT stays within one address family."""
        if self._is_ipv4_only(service) and (hosts := self._serving(service, self._hosts_with_ipv6)):
            yield (
                f"{service.name} is IPv4 only, like its targets, so it does not serve clients that connect to {hosts} "
                "over IPv6; for those, publish the port with Docker there, or use a reverse proxy"
            )

    def _is_ipv4_only(self, service: ServiceRecord) -> bool:
        if endpoints := self._registry.endpoints(service.name):
            return all(is_v4(Address(endpoint.address)) for _, endpoint in endpoints)
        # Named networks have only IPv4.
        are_names_ipv4 = bool(service.network) or all(is_v4(subnet.lo) for subnet in self._context.config.subnets)
        addresses = (target.address for target in targets_of(service.targets))
        return all(are_names_ipv4 if address is None else is_v4(address) for address in addresses)

    def _serving(self, service: ServiceRecord, peers: Iterable[PeerName]) -> str:
        """Return the names of those of some hosts that serve a service; empty if none does."""
        return self._labels.listed(peer for peer in peers if not service.hosts or peer in service.hosts)

    def hosts_at(self, target: Target) -> list[PeerName]:
        """Return the hosts that have a target's address, or whose nickname is its hostname."""
        if target.address is not None:
            return self._hosts_with(target.address)
        return self._labels.named(target.host) or self._labels.named(target.host.partition(".")[0])

    def _hosts_with(self, address: Address) -> list[PeerName]:
        if address == DOCKER_BRIDGE_ADDRESS:
            return list(self._context.facts.peers())
        return self._hosts_by_address.get(address, [])

    @cached_property
    def _hosts_by_address(self) -> dict[Address, list[PeerName]]:
        """Hosts in different private networks can have the same address."""
        facts, hosts = self._context.facts, dict[Address, list[PeerName]]()
        for peer in facts.peers():
            for address in addresses_of(facts, peer):
                hosts.setdefault(address, []).append(peer)
        return hosts

    @cached_property
    def _hosts_with_ipv6(self) -> list[PeerName]:
        owners = (peers for address, peers in self._hosts_by_address.items() if address in GLOBAL_IPV6)
        return sorted({peer for peers in owners for peer in peers})
