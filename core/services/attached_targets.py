"""Finds the hosts on which the targets of a service are attached, to explain why it has no healthy endpoint.

Hosts publish only their healthy endpoints, so this is derived from their attachments and DNS names.
"""

from collections.abc import Iterator
from typing import NamedTuple

from core.context import Context
from core.defaults import EXPOSED_HOLDER
from core.dns.fqdn import key_of
from core.dns.records import EXPORTED, IMPORTED, is_in_network, zone_key
from core.facts.keys import container_key
from core.facts.types import AttachmentRecord, ContainerRecord, NameRecord, ServiceRecord
from core.ordered_set import OrderedSet
from core.services.local_endpoints import name_key_of
from core.services.lookups import Lookups
from core.services.projects import NO_PROJECT, project_of
from core.services.target import Target, key_on_network, target_of
from core.types import Address, Cidr, PeerName, address_text, cidr_of


class HeldAddress(NamedTuple):
    """An address that a target selects."""

    holder: str
    cidr: Cidr


class AttachedTargets:
    """The attached containers of all hosts. A query is O(hosts) for each target."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._lookups = Lookups(context.facts)

    def peers_of(self, service: ServiceRecord) -> list[PeerName]:
        """Return the hosts with a container that a target selects."""
        peers: OrderedSet[PeerName] = OrderedSet()
        for target in service.targets:
            tied = project_of(service, target)
            peers.add_all(peer for peer, project in self._holders(service.network, target) if tied in (None, project))
        return sorted(peers)

    def addresses_of(self, service: ServiceRecord, target: str) -> Iterator[HeldAddress]:
        """Yield the addresses that a target selects, whether or not they would pass a health check."""
        parsed, network, tied = target_of(target), service.network, project_of(service, target)
        for peer, holder, attachment, address in self._selected(network, parsed):
            # The host's own attachment has its addresses on all networks.
            is_member = attachment.network == network or holder == EXPOSED_HOLDER
            if is_member and tied in (None, self._lookups.project_of(peer, holder)):
                cidrs = map(cidr_of, attachment.addresses)
                yield from (HeldAddress(holder, cidr) for cidr in cidrs if address in (None, cidr.address))

    def projects_of(self, service: ServiceRecord, target: str) -> list[str]:
        """Return the Compose projects that have a target's name on the service's network."""
        return sorted(OrderedSet(project for _, project in self._holders(service.network, target) if project))

    def projects_behind(self, service: ServiceRecord) -> tuple[str, ...]:
        """Return the Compose projects to which an export forwards, or is tied."""
        projects: OrderedSet[str] = OrderedSet()
        for target in service.targets:
            tied = project_of(service, target)
            projects.add_all(self.projects_of(service, target) if tied is None else (tied,))
        return tuple(sorted(project for project in projects if project != NO_PROJECT))

    def network_advice(self, service: ServiceRecord) -> str:
        """Return the advice for an export on `weave` whose target is only on a named network; otherwise empty."""
        if self.peers_of(service) or not (network := self.named_network_of(service)):
            return ""
        return (
            f"it is on the Docker network {network}; run 'weave service rm {service.name}', and export it again with "
            f"'--network {network}'"
        )

    def named_network_of(self, service: ServiceRecord) -> str:
        """Return a named network of the container that a target names; empty if there is none."""
        for target in map(target_of, service.targets):
            for peer, holder in self._on_any_network(target):
                for _, attachment in self._lookups.attachments_on(peer, holder):
                    if attachment.network:
                        return attachment.network
        return ""

    def _selected(self, network: str, target: Target) -> list[tuple[PeerName, str, AttachmentRecord, Address | None]]:
        """Return each host, holder and attachment that a target names, with the address; None stands for all."""
        if target.address is not None:
            return [(*found, target.address) for found in self._lookups.attachments(address_text(target.address))]
        if not network and (by_id := list(self._lookups.attachments(target.host))):
            return [(*found, None) for found in by_id]
        return [
            (peer, *found, Address(record.address))
            for peer, record in self._records_of(network, target.host)
            if record.container != IMPORTED
            for found in self._lookups.attachments_on(peer, address_text(Address(record.address)))
        ]

    def _holders(self, network: str, target: str) -> list[tuple[PeerName, str]]:
        """Return the host and the project of each container that a target selects on a network."""
        parsed = target_of(target)
        holders = self._with_address_or_id(network, parsed) or self._with_name(network, parsed.host)
        return [(peer, self._lookups.project_of(peer, holder)) for peer, holder in holders]

    def _with_address_or_id(self, network: str, target: Target) -> list[tuple[PeerName, str]]:
        if network and target.address is None:
            # An ID selects nothing on a named network.
            return []
        attachments = self._lookups.attachments(target.host if target.address is None else address_text(target.address))
        return [(peer, holder) for peer, holder, attachment in attachments if attachment.network == network]

    def _with_name(self, network: str, name: str) -> Iterator[tuple[PeerName, str]]:
        for peer, record in self._records_of(network, name):
            if network:
                yield peer, record.container
            else:
                # A record in the weave domain can have any address.
                attachments = self._lookups.attachments_on(peer, address_text(Address(record.address)))
                yield from ((peer, holder) for holder, attachment in attachments if not attachment.network)

    def _records_of(self, network: str, name: str) -> Iterator[tuple[PeerName, NameRecord]]:
        """Yield the DNS records of a name with their hosts, except those of exports."""
        key = key_on_network(name, network) if network else name_key_of(name, self._context.config.domain)
        for peer, record in self._lookups.names_like(name):
            if zone_key(record) == key and record.container != EXPORTED:
                yield peer, record

    def _on_any_network(self, target: Target) -> Iterator[tuple[PeerName, str]]:
        """Yield the host and the holder of each container that the user may have meant with a target."""
        if target.address is not None:
            yield from ((peer, holder) for peer, holder, _ in self._lookups.attachments(address_text(target.address)))
            return
        facts = self._context.facts
        name = key_of(f"{target.host.rstrip('.')}.").removesuffix(self._context.config.domain)
        for peer, record in self._lookups.names_like(name):
            without_network = f"{record.name.rsplit('.', 2)[0]}."
            if is_in_network(record) and name in (key_of(record.name), key_of(without_network)):
                yield peer, record.container
        # The command replaces the name of a local container with its ID.
        key = container_key(target.host)
        for peer in facts.peers():
            if container := facts.get(peer, key, ContainerRecord):
                yield from ((peer, holder) for holder in container.holders)
