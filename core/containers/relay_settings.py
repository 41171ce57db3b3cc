"""Derives the settings of the DNS relays of containers on the plugin's networks, and pushes their changes.

A relay answers for the names on all hosts, and must leave to Docker those on the container's other networks. They are
known only once all containers are described, so a relay that a previous agent has set up is left alone until then:
with some missing, a private name would resolve to a stranger. A relay is removed with its attachment.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from core.component import Component
from core.containers.description import Endpoint, RelaySettings
from core.containers.names import service_name
from core.containers.tracker import Container, Tracker
from core.context import Context
from core.defaults import BUILTIN_NETWORKS, ENDPOINT, GATEWAY_NETWORK
from core.effects import SetRelay
from core.ordered_set import OrderedSet


class Member(NamedTuple):
    """A container on one Docker network, as the other members resolve it. All names are in lower case."""

    name: str
    service: str
    names: tuple[str, ...]
    """Its name, hostname and aliases. On a network with relays, its service may need no alias."""
    addresses: tuple[str, ...]
    """Empty while it is stopped."""


Networks = Mapping[str, Mapping[str, Member]]
"""The members of each network, by container ID."""


class Relays(Component):
    """The settings that were last pushed for each endpoint."""

    def __init__(self, context: Context, tracker: Tracker) -> None:
        self._context = context
        self._tracker = tracker
        self._was_complete = False
        self._networks: dict[str, dict[str, Member]] = {}
        self._memberships: dict[str, dict[str, Member]] = {}
        """The same members, by container and network."""
        self._readers: dict[str, OrderedSet[str]] = {}
        """For each network, the containers whose relays depend on its members."""
        self._pushed: dict[str, RelaySettings | None] = {}

    def settings(self) -> dict[str, RelaySettings]:
        """Return the settings of each local endpoint that has a relay."""
        return {holder: settings for holder, settings in self._pushed.items() if settings is not None}

    def facts_changed(self) -> None:
        """Push the changes. O(members of the changed containers' networks), for each relay that depends on them."""
        context, tracker = self._context, self._tracker
        if not context.config.dns:
            return
        for holder in tracker.detached:
            if holder.startswith(ENDPOINT):
                self._pushed.pop(holder, None)
                context.emit(SetRelay(holder, None))
        affected = OrderedSet(tracker.changed)
        for ident in tracker.changed:
            affected.add_all(reader for network in self._index(ident) for reader in self._readers.get(network, ()))
        if tracker.is_complete and not self._was_complete:
            self._was_complete = True
            affected.add_all(tracker.containers)
        for ident in affected:
            container = tracker.containers.get(ident)
            if container is not None and (tracker.is_complete or container.has_started):
                self._push(container)

    def _index(self, ident: str) -> list[str]:
        """Update the memberships of a container; return the networks on which they have changed."""
        container = self._tracker.containers.get(ident, Container())
        before, now = self._memberships.pop(ident, {}), dict(_memberships(container))
        for network in [network for network in before if network not in now]:
            del self._networks[network][ident]
            self._readers[network].discard(ident)
            if not self._networks[network]:
                del self._networks[network], self._readers[network]
        has_relay = any(item.has_relay for item in container.endpoints)
        for item in container.endpoints:
            if item.network in now:
                self._memberships[ident] = now
                self._networks.setdefault(item.network, {})[ident] = now[item.network]
                readers = self._readers.setdefault(item.network, OrderedSet())
                readers.discard(ident)
                if has_relay and (item.links or not item.has_relay):
                    readers.add(ident)
        changed = [network for network in {**before, **now} if before.get(network) != now.get(network)]
        # Its names on our networks decide which of its names on the others are private.
        return [*before, *now] if changed else []

    def _push(self, container: Container) -> None:
        for item in container.endpoints:
            if item.holder not in container.attachments:
                continue
            if item.has_relay and not item.netns:
                # Docker has not finished describing the start or the exit of the container.
                continue
            settings = relay_settings(container, item, self._networks) if item.has_relay else None
            if item.holder not in self._pushed or self._pushed[item.holder] != settings:
                self._pushed[item.holder] = settings
                self._context.emit(SetRelay(item.holder, settings))


def relay_settings(container: Container, endpoint: Endpoint, networks: Networks) -> RelaySettings:
    """Return the settings of the relay of one endpoint of a described container."""
    description = container.description
    assert description is not None, "it has endpoints"
    relayed = [item for item in container.endpoints if item.has_relay]
    named = [container.named_network(item) for item in relayed]
    records = filter(None, (container.attachments.get(item.holder) for item in relayed))
    private: dict[str, OrderedSet[str]] = {}
    for name, member in _private_names(container.endpoints, networks):
        private.setdefault(name, OrderedSet()).add_all(member.addresses)
    return RelaySettings(
        netns=endpoint.netns,
        cidrs=tuple(cidr for record in records for cidr in record.addresses),
        name=description.name.lower(),
        project=description.project,
        dns_servers=description.dns_servers,
        private_names=tuple((name, tuple(sorted(addresses))) for name, addresses in sorted(private.items())),
        networks=tuple(sorted(filter(None, named))),
        is_only_on_named=all(named),
    )


def _private_names(endpoints: tuple[Endpoint, ...], networks: Networks) -> Iterator[tuple[str, Member]]:
    """Yield the names that stay on this host for a container with these endpoints, each with a container it names."""
    relayed = [networks.get(item.network, {}) for item in endpoints if item.has_relay]
    for endpoint in endpoints:
        members = networks.get(endpoint.network, {})
        by_name = {member.name: member for member in members.values()} if endpoint.links else {}
        for target, alias in ((target.lower(), alias.lower()) for target, alias in endpoint.links):
            # Compose links a service under its own name, which keeps resolving to all replicas.
            if target in by_name and alias not in (target, by_name[target].service):
                yield alias, by_name[target]
        for ident, member in () if endpoint.has_relay else members.items():
            # A name that the same container has on a network with a relay may have replicas on other hosts.
            spanning = [name for others in relayed if ident in others for name in others[ident].names]
            yield from ((name, member) for name in member.names if name not in spanning or name == member.name)
            yield from ((f"{name}.{endpoint.network.lower()}", member) for name in member.names)


def _memberships(container: Container) -> Iterator[tuple[str, Member]]:
    """Yield the networks on which Docker resolves a container, and how."""
    description = container.description
    if description is None:
        return
    # Up to API 1.44, Docker lists the hostname among the aliases.
    own = (description.name, *(() if description.hostname.is_from_host else (description.hostname.name,)))
    for item in container.endpoints:
        if item.network not in BUILTIN_NETWORKS and item.network != GATEWAY_NETWORK:
            service = service_name(description, item.aliases, container.named_network(item)) if item.has_relay else ""
            names = tuple(dict.fromkeys(name.lower() for name in (*own, service, *item.aliases) if name))
            record = container.attachments.get(item.holder)
            cidrs = record.addresses if record is not None else () if item.is_ours else (item.cidr, item.ipv6_address)
            addresses = tuple(cidr.partition("/")[0] for cidr in cidrs if cidr)
            yield item.network, Member(description.name.lower(), description.service.lower(), names, addresses)
