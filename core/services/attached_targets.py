"""Finds the hosts on which the targets of a service are attached, to explain why it has no healthy endpoint.

Hosts publish only their healthy endpoints, so this is derived from their attachments and DNS names.
"""

from __future__ import annotations

from functools import cached_property

from core.containers.index import all_containers, by_holder
from core.context import Context
from core.defaults import IFNAME
from core.dns.fqdn import key_of
from core.dns.records import EXPORTED, is_in_network, zone_key
from core.facts.keys import attachment_key, read_attachment_key
from core.facts.types import AttachmentRecord, NameRecord, ServiceRecord
from core.ordered_set import OrderedSet
from core.services.local_endpoints import name_key_of
from core.services.projects import NO_PROJECT, project_of
from core.services.target import key_on_network, target_of
from core.types import Address, PeerName, address_text


class AttachedTargets:
    """The attached containers of all hosts. The first query is O(attachments and names)."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def peers_of(self, service: ServiceRecord) -> list[PeerName]:
        """Return the hosts with a container that a target selects."""
        peers: OrderedSet[PeerName] = OrderedSet()
        for target in service.targets:
            tied = project_of(service, target)
            peers.add_all(peer for peer, project in self._holders(service.network, target) if tied in (None, project))
        return sorted(peers)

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
        facts, domain = self._context.facts, self._context.config.domain
        hosts = [key_of(f"{target_of(text).host.rstrip('.')}.").removesuffix(domain) for text in service.targets]
        names = ((peer, name) for peer, _, name in facts.all(NameRecord) if is_in_network(name))
        holders = [(peer, name.container) for peer, name in names if any(form in hosts for form in _forms(name))]
        # The command replaces the name of a local container with its ID.
        by_id = ((peer, record) for peer, ident, record in all_containers(facts) if f"{ident}." in hosts)
        holders += ((peer, holder) for peer, record in by_id for holder in record.holders)
        attachments = (facts.get(peer, attachment_key(holder, IFNAME), AttachmentRecord) for peer, holder in holders)
        return next((item.network for item in attachments if item is not None and item.network), "")

    def _holders(self, network: str, target: str) -> OrderedSet[tuple[PeerName, str]]:
        """Return the host and the project of each container that has a target's name or address on a network."""
        parsed = target_of(target)
        if network:
            return self._on_networks.get(key_on_network(parsed.host, network), OrderedSet())
        if parsed.address is not None:
            return self._on_weave.get(address_text(parsed.address), OrderedSet())
        name = name_key_of(parsed.host, self._context.config.domain)
        return self._on_weave.get(parsed.host) or self._on_weave.get(name, OrderedSet())

    @cached_property
    def _on_networks(self) -> dict[str, OrderedSet[tuple[PeerName, str]]]:
        facts, holders = self._context.facts, dict[str, OrderedSet[tuple[PeerName, str]]]()
        containers = by_holder(facts)
        for peer, _, name in facts.all(NameRecord):
            if is_in_network(name):
                container, label = containers.get((peer, name.container)), name.name.rstrip(".").rpartition(".")[2]
                holder = (peer, NO_PROJECT if container is None else container.project)
                for key in (zone_key(name), key_on_network(address_text(Address(name.address)), label)):
                    holders.setdefault(key, OrderedSet()).add(holder)
        return holders

    @cached_property
    def _on_weave(self) -> dict[str, OrderedSet[tuple[PeerName, str]]]:
        """The containers of the network `weave`, by their identity, each of their addresses and each of their names."""
        facts, holders = self._context.facts, dict[str, OrderedSet[tuple[PeerName, str]]]()
        containers = by_holder(facts)
        for peer, key, attachment in facts.all(AttachmentRecord):
            ident = read_attachment_key(key)[0]
            container = containers.get((peer, ident))
            texts = (ident, *(cidr.partition("/")[0] for cidr in attachment.addresses))
            for text in () if attachment.network else texts:
                holders.setdefault(text, OrderedSet()).add((peer, container.project if container else NO_PROJECT))
        for peer, _, name in facts.all(NameRecord):
            owners = [owner for owner in holders.get(address_text(Address(name.address)), ()) if owner[0] == peer]
            if owners and name.container != EXPORTED:
                holders.setdefault(key_of(name.name), OrderedSet()).add_all(owners)
        return holders


def _forms(name: NameRecord) -> tuple[str, ...]:
    """Return the ways in which a target may refer to a name on a named network, each with a final dot."""
    return key_of(name.name), key_of(f"{name.name.rsplit('.', 2)[0]}."), f"{address_text(Address(name.address))}."
