"""Decides which addresses of a name a particular client receives. Does no I/O.

For every client:

- A name of its DNS group never resolves to a container outside the group, even while the group's own is stopped.
- Members that are not ready are omitted, unless none is ready, or the client is itself a member that is starting.

On the Docker plugin's networks, the first of these rules that applies to a name decides:

1. A name on another Docker network of the client belongs to that network.
2. A name of the client's Compose project resolves within that project, on all hosts. That includes aliases outside the
   weave domain. A service that the project only depends on resolves to no other project.
3. The name of a local container resolves to that container alone.
4. Any other name resolves to its containers on all hosts.

The names on a network that spans hosts by name are only for its members, as `NAME` and as `NAME.NETWORK`. Under each
rule they come first, in the order of the networks' names. A client that is only on such networks resolves no other
short names.

A name without the weave domain omits the addresses in subnets that the client cannot reach.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator, Sequence
from enum import Enum

from adapters.dns_server.answers import Table
from adapters.dns_server.members import LOCAL, Member, Membership, preferred
from adapters.dns_server.wire import labels_of, reverse_name
from adapters.shared.dns.relay import RelayClient
from core.containers.names import network_label
from core.ordered_set import OrderedSet
from core.types import address_of

_ARPA = b"\x04arpa\0"


class Referral(Enum):
    """Who answers a query for which no addresses are selected."""

    TABLE = "table"
    """The response is the same as for any other client."""
    FORWARD = "forward"
    """The client's own DNS server."""
    MISSING = "missing"
    """The same, but for a name that may be among the records that have not arrived yet."""


class Subnets:
    """A list of subnets, which is searched for addresses in 16 bytes."""

    def __init__(self, cidrs: Iterable[str] = ()) -> None:
        networks = (ipaddress.ip_network(cidr, strict=False) for cidr in cidrs)
        self._bounds = [(packed_address(str(network[0])), packed_address(str(network[-1]))) for network in networks]

    def __contains__(self, address: bytes) -> bool:
        return any(first <= address <= last for first, last in self._bounds)


class Querier:
    """A client, in the form in which queries are matched against it."""

    def __init__(self, client: RelayClient) -> None:
        self.addresses = tuple(packed_address(cidr.partition("/")[0]) for cidr in client.cidrs)
        self.subnets = Subnets(client.cidrs)
        self.name = _encoded(client.name) if client.name else b""
        """Empty unless it is on a network of the plugin."""
        self.project = client.project
        self.networks = [(_encoded(name.lower()), _encoded(network_label(name))) for name in client.networks]
        """The name and the label of each of its named networks."""
        self.is_only_on_named = client.is_only_on_named
        self.private_names = {
            _encoded(name): [Member(packed_address(address), 0, LOCAL) for address in addresses]
            for name, addresses in client.private_names.items()
        }


class LocalContainers:
    """This host's containers on the plugin's networks, which Docker's embedded server knows too."""

    def __init__(self) -> None:
        self.allocation_range = Subnets()
        self._by_name: dict[bytes, dict[str, Querier]] = {}
        """By container name and by the names of reverse lookups; then by the key of the relay."""

    def add(self, key: str, container: Querier) -> None:
        """Add a container under the key of its relay."""
        for name in _own_names(container):
            self._by_name.setdefault(name, {})[key] = container

    def remove(self, key: str, container: Querier) -> None:
        """Remove a container that was added."""
        for name in _own_names(container):
            del self._by_name[name][key]
            if not self._by_name[name]:
                del self._by_name[name]

    def addresses(self, name: bytes, querier: Querier) -> list[bytes]:
        """Return the addresses that the container with a name has on the networks of a client."""
        containers = self._by_name.get(name, {}).values()
        return [address for container in containers for address in container.addresses if address in querier.subnets]


def select(table: Table, name: bytes, addresses: Sequence[bytes]) -> Sequence[Member] | Referral:
    """Return the members of an encoded, lower-case name for a client with these addresses; none for NXDOMAIN."""
    membership, _ = _membership(table, name, addresses)
    if not membership.members and not membership.reserved_by:
        return Referral.TABLE
    return _by_readiness(membership.members, addresses)


def select_on_plugin_network(
    table: Table, name: bytes, querier: Querier, local: LocalContainers
) -> Sequence[Member] | Referral:
    """Do the same as `select`, for a container that also has Docker's embedded server."""
    membership, is_of_group = _membership(table, name, querier.addresses)
    on_networks = list(_on_networks(table, name, querier))
    if name in querier.private_names:
        # Docker searches all networks of the client, so it may prefer a local container of ours with the same name.
        rivals = (table.membership(name[:-1] + table.domain), *(found for _, found in on_networks))
        is_ambiguous = any(member.rank == LOCAL for found in rivals for member in found.members)
        return querier.private_names[name] if is_ambiguous else Referral.FORWARD

    def reachable(members: Sequence[Member]) -> Sequence[Member]:
        if name.endswith(table.domain):
            return members
        return [it for it in members if it.address in querier.subnets or it.address not in local.allocation_range]

    named = local.addresses(name, querier)
    aliases = () if name.endswith(table.domain) else table.members.by_name.get(name, Membership()).members
    own = membership.members if is_of_group else _of_project(membership, querier.project, reachable(aliases))
    if querier.is_only_on_named and not name.endswith(table.domain):
        own = None
    if (selected := _select_on_networks(on_networks, querier, local, has_own=own is not None)) is not None:
        return selected
    if own is not None:
        return [it for it in own if it.address in named] or _by_readiness(reachable(own), querier.addresses)
    if named:
        return Referral.FORWARD
    if querier.networks and not name.endswith(table.domain) and (querier.is_only_on_named or not membership.members):
        is_expected = len(labels_of(name) or ()) == 1 or any(name.endswith(suffix) for suffix, _ in querier.networks)
        if is_expected or (querier.is_only_on_named and not name.endswith(_ARPA)):
            return Referral.MISSING if is_expected else Referral.FORWARD
    if not membership.members:
        return Referral.TABLE
    return _by_readiness(reachable(membership.members), querier.addresses) or Referral.FORWARD


def packed_address(text: str) -> bytes:
    """Return an IP address in 16 bytes."""
    return address_of(text.partition("%")[0]).to_bytes(16)


def _membership(table: Table, name: bytes, addresses: Sequence[bytes]) -> tuple[Membership, bool]:
    """Return the membership that a name refers to, and whether it is that of the client's DNS group."""
    is_complete = name.endswith(table.domain)
    labels = name.removesuffix(table.domain if is_complete else b"\0")
    if group := table.members.group_of(addresses):
        own = table.membership(labels + group)
        # A resolver tries the complete name when its search finds nothing in the group.
        if (own.members and not is_complete) or (own.reserved_by and not own.members):
            return own, True
    return table.membership(labels + table.domain), False


def _on_networks(table: Table, name: bytes, querier: Querier) -> Iterator[tuple[bytes, Membership]]:
    """Yield what a name refers to on the client's named networks: the name without its network, and its membership."""
    for suffix, label in querier.networks:
        for short in (name, *([name.removesuffix(suffix) + b"\0"] if name.endswith(suffix) else ())):
            membership = table.on_networks.get(short[:-1] + label)
            if membership.members or membership.reserved_by:
                yield short, membership


def _select_on_networks(
    found: Sequence[tuple[bytes, Membership]], querier: Querier, local: LocalContainers, *, has_own: bool
) -> Sequence[Member] | None:
    """Return the members on named networks; None if they do not decide.

    `has_own` means that the client's project or group has the name on another network, which precedes strangers.
    """
    limited = [(name, _of_project(membership, querier.project, ())) for name, membership in found]
    choices = [(name, own) for name, own in limited if own]
    if not choices and not has_own:
        if any(own is not None for _, own in limited):
            return ()
        choices = [(name, list(membership.members)) for name, membership in found if membership.members]
    for name, members in choices:
        named = local.addresses(name, querier)
        return [it for it in members if it.address in named] or _by_readiness(members, querier.addresses)
    return None


def _of_project(membership: Membership, project: str, aliases: Sequence[Member]) -> Sequence[Member] | None:
    """Return the members to which a Compose project limits a name; None if it sets no limit."""
    if not project:
        return None
    own = [member for member in (*membership.members, *aliases) if member.project == project]
    if own or project in membership.reserved_by:
        return own
    if project in membership.needed_by and any(member.project for member in membership.members):
        return [member for member in membership.members if not member.project]
    return None


def _by_readiness(members: Sequence[Member], addresses: Sequence[bytes]) -> Sequence[Member]:
    is_starting = any(member.is_starting and member.address in addresses for member in members)
    return members if is_starting else preferred(members)


def _own_names(container: Querier) -> OrderedSet[bytes]:
    return OrderedSet((container.name, *map(reverse_name, container.addresses))) if container.name else OrderedSet()


def _encoded(name: str) -> bytes:
    """Encode a name of Docker's. One that is invalid in DNS matches no query."""
    labels = (label.encode("utf-8", "replace")[:255] for label in name.rstrip(".").split("."))
    return b"".join(bytes((len(label),)) + label for label in labels) + b"\0"
