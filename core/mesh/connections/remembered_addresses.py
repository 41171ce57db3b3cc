"""Remembers where this host has reached other members, so that it finds them again without a third host.

`dial_rules` uses these addresses. They are facts of this host, so they outlast a reboot. A member's addresses are
deleted when it leaves, or is removed or revoked. There are two kinds:

- The address of an ordinary link. The link's own fact has it, so it is copied (`LastAddresses`) only when the link ends
  or moves. A network whose links are stable therefore stores and gossips nothing more.
- The address at which a member has authenticated on a shared subnet (`SubnetPeerRecord`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from core.context import Context
from core.facts.keys import last_addresses_key, peer_key, read_link_key, read_subnet_peer_key, subnet_peer_key
from core.facts.types import LastAddresses, LinkRecord, PeerRecord, SubnetPeerRecord
from core.mesh.connections.departed_peers import DepartedPeers
from core.mesh.connections.peer_locations import parse_address
from core.mesh.connections.shared_subnets import dialable_targets, is_behind_nat
from core.mesh.ephemeral_peers import is_ephemeral
from core.mesh.transports.own_links import OwnLinks
from core.types import HostPort, PeerName

PEERS_MAX = 16
"""The limit for each kind of address. Any one member that is up connects this host to the others."""


class LinkAddress(NamedTuple):
    """Where a member may be dialled."""

    target: HostPort
    was_dialled: bool
    """False if only the member has dialled. This is then its source address, which may be that of a NAT."""


@dataclass(frozen=True, slots=True)
class Remembered:
    """Where this host has reached each member."""

    latest: Mapping[PeerName, LinkAddress] = field(default_factory=dict)
    """The address of the current ordinary link, or else of the last one."""
    earlier: Mapping[PeerName, LinkAddress] = field(default_factory=dict)
    """The address of the last ordinary link that has ended or moved."""
    on_subnets: Mapping[PeerName, HostPort] = field(default_factory=dict)
    """The address on a shared subnet, if the member still publishes it, and this host may dial it."""


class RememberedAddresses:
    """Keeps this host's facts about the addresses of members up to date."""

    def __init__(self, context: Context, links: OwnLinks) -> None:
        self._context = context
        self._links = links
        self._linked: dict[PeerName, LinkAddress] = {}
        """The addresses of the ordinary links at the last update."""

    def update(self, separated: frozenset[PeerName] = frozenset()) -> Remembered:
        """Remember the addresses of links, and delete those of former members. O(links).

        The addresses of `separated` members are needed only after `weave connect`, so they are the first to give way.
        """
        context, departed = self._context, DepartedPeers(self._context)

        def is_member(peer: PeerName) -> bool:
            is_known = context.facts.get(peer, peer_key(), PeerRecord) is not None
            return is_known and peer not in context.excluded and not departed.departure(peer)

        self._update_last_addresses(is_member, separated)
        if context.config.dials_shared_subnets:
            self._update_subnet_peers(is_member)
        earlier = read_last_addresses(context.publisher.get(last_addresses_key(), LastAddresses))
        return Remembered(earlier | self._linked, earlier, self._on_subnets())

    def _on_subnets(self) -> dict[PeerName, HostPort]:
        context, facts = self._context, self._context.facts
        return {
            read_subnet_peer_key(key): target
            for key, record in context.publisher.all(SubnetPeerRecord).items()
            for target in dialable_targets(facts, context.config, read_subnet_peer_key(key))
            if str(target) == record.address
        }

    def _update_last_addresses(self, is_member: Callable[[PeerName], bool], separated: frozenset[PeerName]) -> None:
        context = self._context
        stored, before = read_last_addresses(context.publisher.get(last_addresses_key(), LastAddresses)), self._linked
        self._linked = {
            peer: _better_of(address, before.get(peer) or stored.get(peer))
            for peer, address in _addresses_of_links(context)
            if is_member(peer)
        }
        ended = {
            peer: address
            for peer, address in before.items()
            if peer not in self._linked or self._linked[peer].target != address.target
        }
        newest_first = ended | {peer: address for peer, address in stored.items() if peer not in ended}
        members = [peer for peer in newest_first if is_member(peer)]
        # One end of every link has dialled, so those addresses alone would connect the permanent hosts.
        members.sort(key=lambda peer: (is_ephemeral(context.facts, peer), not newest_first[peer].was_dialled))
        members.sort(key=separated.__contains__)
        record = _last_addresses_of({peer: newest_first[peer] for peer in members[:PEERS_MAX]})
        if members:
            context.publisher.publish(last_addresses_key(), record)
        else:
            context.publisher.withdraw(last_addresses_key(), LastAddresses)

    def _update_subnet_peers(self, is_member: Callable[[PeerName], bool]) -> None:
        """Behind a NAT, an ordinary link counts too, because only other hosts on the LAN report its address."""
        context, facts = self._context, self._context.facts
        before = {read_subnet_peer_key(key): record for key, record in context.publisher.all(SubnetPeerRecord).items()}
        kept = {peer: record for peer, record in before.items() if is_member(peer)}
        for peer in before:
            if peer not in kept:
                context.publisher.withdraw(subnet_peer_key(peer), SubnetPeerRecord)
        is_translated = is_behind_nat(facts, context.me)
        for peer, link in self._links.all().items():
            if not (link.by_shared_subnet or is_translated) or (peer not in kept and len(kept) >= PEERS_MAX):
                continue
            host = link.address.rpartition(":")[0].strip("[]")
            for target in dialable_targets(facts, context.config, peer):
                if target.host == host and is_member(peer):
                    kept[peer] = SubnetPeerRecord(str(target))
                    context.publisher.publish(subnet_peer_key(peer), kept[peer])


def _addresses_of_links(context: Context) -> Iterator[tuple[PeerName, LinkAddress]]:
    """Yield the addresses of this host's published links, except those over shared subnets."""
    for key, link in context.facts.of(context.me, LinkRecord):
        peer = read_link_key(key)
        identity, remote = context.facts.get(peer, peer_key(), PeerRecord), parse_address(link.address)
        if identity is not None and remote is not None and not link.by_shared_subnet:
            yield peer, LinkAddress(remote if link.outbound else HostPort(remote.host, identity.port), link.outbound)


def _better_of(new: LinkAddress, old: LinkAddress | None) -> LinkAddress:
    """Prefer the port that this host has dialled, because a router may forward it to the member's own."""
    is_same_host = old is not None and old.target.host == new.target.host
    return old if old is not None and is_same_host and old.was_dialled and not new.was_dialled else new


def read_last_addresses(record: LastAddresses | None) -> dict[PeerName, LinkAddress]:
    """Return where a host's earlier links have led."""
    record = record or LastAddresses((), ())
    addresses = {}
    for entries, was_dialled in ((record.dialled, True), (record.accepted, False)):
        for peer, _, text in (entry.partition(" ") for entry in entries[:PEERS_MAX]):
            if (target := parse_address(text)) is not None:
                addresses[PeerName(peer)] = LinkAddress(target, was_dialled)
    return addresses


def _last_addresses_of(addresses: dict[PeerName, LinkAddress]) -> LastAddresses:
    return LastAddresses(
        dialled=tuple(f"{peer} {address.target}" for peer, address in addresses.items() if address.was_dialled),
        accepted=tuple(f"{peer} {address.target}" for peer, address in addresses.items() if not address.was_dialled),
    )
