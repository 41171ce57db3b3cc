"""Remembers where this host has reached other members, so that it finds them again without a third host.

`dial_rules` uses these addresses. They are facts of this host, so they outlast a reboot. A member's addresses are
deleted when it leaves, or is removed or revoked. There are two kinds:

- The address of an ordinary link. The link's own fact has it, so it is copied (`LastAddresses`) only when the link ends
  or moves. A network whose links are stable therefore stores and gossips nothing more.
- The address at which a member has authenticated on a shared subnet (`SubnetPeerRecord`).

A host dials these addresses at intervals that grow from 2 s to 12 s.

- A host keeps the 16 most recent addresses, besides those on its LAN. Addresses that it has dialled itself come before
  those from which it was dialled, and ephemeral hosts come last.
- It stops dialling a member that has left, or was removed, revoked or separated, or whose Kubernetes node was deleted.
  With `--no-discovery`, it remembers nothing.
- An address may pass to a stranger, so the host identifies itself only after the member has. Without a password, it can
  compare only the peer name. After a failed handshake, the interval grows to an hour.
- These addresses cause no warning, and are not listed in `weave status targets` or `weave status connections`.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from core.context import Context
from core.facts.derived import Memo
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


class _Known(NamedTuple):
    """What one update leaves for the next."""

    linked: Mapping[PeerName, LinkAddress]
    """The addresses of the ordinary links."""
    last: LastAddresses | None
    subnet_peers: Mapping[str, SubnetPeerRecord]
    """By key."""


class RememberedAddresses:
    """Keeps this host's facts about the addresses of members up to date."""

    def __init__(self, context: Context, links: OwnLinks) -> None:
        self._context = context
        self._links = links
        self._known = _Known({}, None, {})
        self._is_behind_nat = Memo(context.facts, partial(is_behind_nat, context.facts, context.me))
        self._updated = Memo(context.facts, self._find_known)
        self._remembered = Memo(context.facts, self._read)

    def update(self, separated: frozenset[PeerName] = frozenset()) -> Remembered:
        """Remember the addresses of links, and delete those of former members. O(links) after a change.

        The addresses of `separated` members are needed only after `weave connect`, so they are the first to give way.
        """
        context, publisher, key = self._context, self._context.publisher, last_addresses_key()
        uses_subnets = context.config.dials_shared_subnets
        subnet_peers = publisher.all(SubnetPeerRecord) if uses_subnets else {}
        before = _Known(self._known.linked, publisher.get(key, LastAddresses), subnet_peers)
        is_translated = uses_subnets and self._is_behind_nat()
        known = self._updated(before, self._links.all(), context.excluded, separated, is_translated=is_translated)
        if known is not self._known:
            self._known = known
            self._publish(known, before)
        return self._remembered(known)

    def _publish(self, known: _Known, before: _Known) -> None:
        publisher = self._context.publisher
        if known.last is None:
            publisher.withdraw(last_addresses_key(), LastAddresses)
        else:
            publisher.publish(last_addresses_key(), known.last)
        for key in before.subnet_peers:
            if key not in known.subnet_peers:
                publisher.withdraw(key, SubnetPeerRecord)
        for key, record in known.subnet_peers.items():
            publisher.publish(key, record)

    def _read(self, known: _Known) -> Remembered:
        context, earlier = self._context, read_last_addresses(known.last)
        on_subnets = {
            read_subnet_peer_key(key): target
            for key, record in known.subnet_peers.items()
            for target in dialable_targets(context.facts, context.config, read_subnet_peer_key(key))
            if str(target) == record.address
        }
        return Remembered({**earlier, **known.linked}, earlier, on_subnets)

    def _find_known(
        self,
        before: _Known,
        links: Mapping[PeerName, LinkRecord],
        excluded: tuple[PeerName, ...],
        separated: frozenset[PeerName],
        *,
        is_translated: bool,
    ) -> _Known:
        context, departed, stored = self._context, DepartedPeers(self._context), read_last_addresses(before.last)

        def is_member(peer: PeerName) -> bool:
            is_known = context.facts.get(peer, peer_key(), PeerRecord) is not None
            return is_known and peer not in excluded and not departed.departure(peer)

        linked = {
            peer: _better_of(address, before.linked.get(peer) or stored.get(peer))
            for peer, address in _addresses_of_links(context)
            if is_member(peer)
        }
        ended = {
            peer: it for peer, it in before.linked.items() if peer not in linked or linked[peer].target != it.target
        }
        newest_first = ended | {peer: address for peer, address in stored.items() if peer not in ended}
        members = [peer for peer in newest_first if is_member(peer)]
        # One end of every link has dialled, so those addresses alone would connect the permanent hosts.
        members.sort(key=lambda peer: (is_ephemeral(context.facts, peer), not newest_first[peer].was_dialled))
        members.sort(key=separated.__contains__)
        last = _last_addresses_of({peer: newest_first[peer] for peer in members[:PEERS_MAX]}) if members else None
        if not context.config.dials_shared_subnets:
            return _Known(linked, last, {})
        kept = {key: record for key, record in before.subnet_peers.items() if is_member(read_subnet_peer_key(key))}
        # Behind a NAT, an ordinary link counts too, because only other hosts on the LAN report its address.
        on_lan = {peer: it for peer, it in links.items() if (it.by_shared_subnet or is_translated) and is_member(peer)}
        return _Known(linked, last, _with_subnet_peers(context, kept, on_lan))


def _with_subnet_peers(
    context: Context, kept: Mapping[str, SubnetPeerRecord], links: Mapping[PeerName, LinkRecord]
) -> dict[str, SubnetPeerRecord]:
    """Add the links that lead to an address on a shared subnet, as far as the limit allows."""
    records = dict(kept)
    for peer, link in links.items():
        key, host = subnet_peer_key(peer), link.address.rpartition(":")[0].strip("[]")
        for target in dialable_targets(context.facts, context.config, peer):
            if target.host == host and (key in records or len(records) < PEERS_MAX):
                records[key] = SubnetPeerRecord(str(target))
    return records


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
