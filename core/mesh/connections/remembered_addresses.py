"""Remembers where this host has reached other members, so that it finds them again without a third host.

`member_dialler` dials these addresses. They are facts of this host, so they outlast a reboot. A member's addresses are
deleted when it leaves, or is removed or revoked. There are two kinds:

- The address of an ordinary link. The link's own fact has it, so it is copied (`LastAddresses`) only when the link ends
  or moves. A network whose links are stable therefore stores and gossips nothing more.
- The address at which a member has authenticated on a shared subnet (`SubnetPeerRecord`).
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from core.context import Context
from core.facts.keys import last_addresses_key, peer_key, read_link_key, read_subnet_peer_key, subnet_peer_key
from core.facts.types import LastAddresses, LinkRecord, PeerRecord, SubnetPeerRecord, gone, put
from core.mesh.connections.departed_peers import DepartedPeers
from core.mesh.connections.shared_subnets import dialable_targets, is_behind_nat
from core.mesh.ephemeral_peers import is_ephemeral
from core.mesh.transports.own_links import OwnLinks
from core.types import HostPort, PeerName, host_port_of

PEERS_MAX = 16
"""The limit for each kind of address. Any one member that is up connects this host to the others."""


class _Address(NamedTuple):
    """Where a member may be dialled."""

    target: HostPort
    was_dialled: bool
    """False if only the member has dialled. This is then its source address, which may be that of a NAT."""


class RememberedAddresses:
    """Keeps this host's facts about the addresses of members up to date."""

    def __init__(self, context: Context, links: OwnLinks) -> None:
        self._context = context
        self._links = links
        self._linked: dict[PeerName, _Address] = {}
        """The addresses of the ordinary links at the last update."""

    def update(self) -> None:
        """Remember the addresses of links, and forget those of hosts that are no longer members. O(links)."""
        departed = DepartedPeers(self._context)
        self._update_last_addresses(departed)
        if self._context.config.dials_shared_subnets:
            self._update_subnet_peers(departed)

    def ordinary(self) -> dict[PeerName, HostPort]:
        """Return the address of each member's current or last ordinary link, as of the last update."""
        known = _read_last_addresses(self._context)
        return {peer: address.target for peer, address in (known | self._linked).items()}

    def on_subnets(self) -> dict[PeerName, HostPort]:
        """Return the addresses on shared subnets that their members still publish, and that this host may dial."""
        context, facts = self._context, self._context.facts
        return {
            read_subnet_peer_key(key): target
            for key, record in facts.of(context.me, SubnetPeerRecord)
            for target in dialable_targets(facts, context.config, read_subnet_peer_key(key))
            if str(target) == record.address
        }

    def _is_member(self, peer: PeerName, departed: DepartedPeers) -> bool:
        is_known = self._context.facts.get(peer, peer_key(), PeerRecord) is not None
        return is_known and peer not in self._context.excluded and not departed.departure(peer)

    def _update_last_addresses(self, departed: DepartedPeers) -> None:
        context = self._context
        stored, before = _read_last_addresses(context), self._linked
        self._linked = {
            peer: _better_of(address, before.get(peer) or stored.get(peer))
            for peer, address in _addresses_of_links(context)
            if self._is_member(peer, departed)
        }
        ended = {
            peer: address
            for peer, address in before.items()
            if peer not in self._linked or self._linked[peer].target != address.target
        }
        newest_first = ended | {peer: address for peer, address in stored.items() if peer not in ended}
        members = [peer for peer in newest_first if self._is_member(peer, departed)]
        # One end of every link has dialled, so those addresses alone would connect the permanent hosts.
        members.sort(key=lambda peer: (is_ephemeral(context.facts, peer), not newest_first[peer].was_dialled))
        record = _last_addresses_of({peer: newest_first[peer] for peer in members[:PEERS_MAX]})
        if record != _last_addresses_of(stored) and context.room:
            key = last_addresses_key()
            context.write(put(key, record) if members else gone(key, LastAddresses))

    def _update_subnet_peers(self, departed: DepartedPeers) -> None:
        """Behind a NAT, an ordinary link counts too, because only other hosts on the LAN report its address."""
        context, facts = self._context, self._context.facts
        before = {read_subnet_peer_key(key): record for key, record in facts.of(context.me, SubnetPeerRecord)}
        kept = {peer: record for peer, record in before.items() if self._is_member(peer, departed)}
        for peer in before:
            if peer not in kept:
                context.write(gone(subnet_peer_key(peer), SubnetPeerRecord))
        is_translated = is_behind_nat(facts, context.me)
        for peer, link in self._links.all():
            if not (link.by_shared_subnet or is_translated) or (peer not in kept and len(kept) >= PEERS_MAX):
                continue
            host = link.address.rpartition(":")[0].strip("[]")
            for target in dialable_targets(facts, context.config, peer):
                record = SubnetPeerRecord(str(target))
                is_new = target.host == host and kept.get(peer) != record
                if is_new and context.room and self._is_member(peer, departed):
                    kept[peer] = record
                    context.write(put(subnet_peer_key(peer), record))


def _addresses_of_links(context: Context) -> Iterator[tuple[PeerName, _Address]]:
    """Yield the addresses of this host's published links, except those over shared subnets."""
    for key, link in context.facts.of(context.me, LinkRecord):
        peer = read_link_key(key)
        identity, remote = context.facts.get(peer, peer_key(), PeerRecord), _parsed(link.address)
        if identity is not None and remote is not None and not link.by_shared_subnet:
            yield peer, _Address(remote if link.outbound else HostPort(remote.host, identity.port), link.outbound)


def _better_of(new: _Address, old: _Address | None) -> _Address:
    """Prefer the port that this host has dialled, because a router may forward it to the member's own."""
    is_same_host = old is not None and old.target.host == new.target.host
    return old if old is not None and is_same_host and old.was_dialled and not new.was_dialled else new


def _read_last_addresses(context: Context) -> dict[PeerName, _Address]:
    record = context.facts.get(context.me, last_addresses_key(), LastAddresses) or LastAddresses((), ())
    addresses = {}
    for entries, was_dialled in ((record.dialled, True), (record.accepted, False)):
        for peer, _, text in (entry.partition(" ") for entry in entries[:PEERS_MAX]):
            if (target := _parsed(text)) is not None:
                addresses[PeerName(peer)] = _Address(target, was_dialled)
    return addresses


def _last_addresses_of(addresses: dict[PeerName, _Address]) -> LastAddresses:
    return LastAddresses(
        dialled=tuple(f"{peer} {address.target}" for peer, address in addresses.items() if address.was_dialled),
        accepted=tuple(f"{peer} {address.target}" for peer, address in addresses.items() if not address.was_dialled),
    )


def _parsed(text: str) -> HostPort | None:
    """Parse `host:port`. Facts of previous incarnations come from other hosts, and may hold anything."""
    try:
        return host_port_of(text)
    except ValueError:
        return None
