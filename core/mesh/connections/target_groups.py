"""Reads from the facts which hosts have each other as targets, and which have run `weave forget` for each other."""

from collections.abc import Iterator

from core.context import Context
from core.facts.index import FactIndex
from core.facts.keys import read_forgotten_key, read_link_key
from core.facts.membership import has_left
from core.facts.removed_peers import removals
from core.facts.types import ForgottenRecord, LastAddresses, LinkRecord, PeerRecord, TargetRecord
from core.mesh.connections.peer_locations import parse_address
from core.mesh.connections.remembered_addresses import read_last_addresses
from core.mesh.connections.sides import Groups, Pair, Peers
from core.ordered_set import OrderedSet
from core.types import PeerName


def target_groups(context: Context) -> Groups:
    """Return the groups of members that targets join. O(links + targets)."""
    retired = retired_peers(context)
    return Groups(pair for pair in target_pairs(context.facts) if retired.isdisjoint(pair))


def target_pairs(facts: FactIndex) -> Iterator[Pair]:
    """Yield each host with each peer that may be at one of its targets. O(links + targets)."""
    peers_at = _peers_by_host(facts)
    for writer, _, target in facts.all(TargetRecord):
        if facts.incarnation(PeerName(target.found_peer)) is not None:
            yield writer, PeerName(target.found_peer)
        elif (address := parse_address(target.name)) is not None:
            yield from ((writer, peer) for peer in peers_at.get(address.host, ()))


def forgotten_pairs(facts: FactIndex) -> dict[Pair, ForgottenRecord]:
    """Return each `weave forget`, by its host and the forgotten peer."""
    return {(writer, read_forgotten_key(key)): record for writer, key, record in facts.all(ForgottenRecord)}


def retired_peers(context: Context) -> Peers:
    """Return the other hosts that have left, or were removed with the consent of all members.

    A removal without that consent is what one of two separated groups does to a host of the other.
    """
    facts = context.facts
    left = (peer for peer in facts.peers() if has_left(facts, peer))
    removed = (
        peer for peer in context.removed_peers() if not any(record.missing for _, record in removals(context, peer))
    )
    return frozenset((*left, *removed)) - {context.me}


def _peers_by_host(facts: FactIndex) -> dict[str, OrderedSet[PeerName]]:
    """Return the peers by their nicknames, and by the addresses at which hosts have or had links to them."""
    peers_at: dict[str, OrderedSet[PeerName]] = {}
    for peer, _, record in facts.all(PeerRecord):
        peers_at.setdefault(record.nickname, OrderedSet()).add(peer)
    for key, host in OrderedSet((key, link.address.rpartition(":")[0]) for _, key, link in facts.all(LinkRecord)):
        peers_at.setdefault(host.strip("[]"), OrderedSet()).add(read_link_key(key))
    for _, _, addresses in facts.all(LastAddresses):
        for peer, last in read_last_addresses(addresses).items():
            peers_at.setdefault(last.target.host, OrderedSet((peer,)))
    return peers_at
