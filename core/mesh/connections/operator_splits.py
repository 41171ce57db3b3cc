"""Finds the neighbours that an operator has cut off from this host on purpose, so that routes drop them at once.

An operator splits a network with `weave forget`, which stops a host from dialling a peer. When the connection to a
neighbour closes, routes normally keep using that link for a minute, because the neighbour is probably restarting. After
a deliberate split, the neighbour will not return, so `core.mesh.connections.dialler` skips that grace period for the
links that this module finds.
"""

from __future__ import annotations

from collections.abc import Iterator

from core.facts.index import FactIndex
from core.facts.keys import read_forgotten_key, read_link_key
from core.facts.types import ForgottenRecord, LinkRecord, PeerRecord, TargetRecord
from core.ordered_set import OrderedSet
from core.types import PeerName, host_port_of

Pair = tuple[PeerName, PeerName]


def separated_neighbours(facts: FactIndex, me: PeerName) -> list[PeerName]:
    """Return the peers of this host's links that were separated from it. O(links + targets).

    Hosts that are configured to connect to each other, directly or transitively, form a group. Two groups are separated
    if a host in one has forgotten a host in the other.
    """
    forgotten = OrderedSet((writer, read_forgotten_key(key)) for writer, key, _ in facts.all(ForgottenRecord))
    if not forgotten:
        return []
    leaders: dict[PeerName, PeerName] = {}

    def group(peer: PeerName) -> PeerName:
        while peer in leaders:
            peer = leaders[peer]
        return peer

    for one, other in _naming(facts, forgotten):
        if group(one) != group(other):
            leaders[group(other)] = group(one)
    apart = {(group(one), group(other)) for one, other in forgotten if group(one) != group(other)}
    linked = (read_link_key(key) for key, _ in facts.of(me, LinkRecord))
    return [peer for peer in linked if (group(me), group(peer)) in apart or (group(peer), group(me)) in apart]


def _naming(facts: FactIndex, forgotten: OrderedSet[Pair]) -> Iterator[Pair]:
    """Yield each host with the peers that its targets may resolve to."""
    peers_at: dict[str, OrderedSet[PeerName]] = {}
    for peer, _, record in facts.all(PeerRecord):
        peers_at.setdefault(record.nickname, OrderedSet()).add(peer)
    for _, key, link in facts.all(LinkRecord):
        peers_at.setdefault(link.address.rpartition(":")[0].strip("[]"), OrderedSet()).add(read_link_key(key))
    uncertain: OrderedSet[PeerName] = OrderedSet()
    for writer, _, target in facts.all(TargetRecord):
        try:
            yield from ((writer, peer) for peer in peers_at[host_port_of(target.name).host])
        except (KeyError, ValueError):
            uncertain.add(writer)
    # A DNS name may resolve to any neighbour.
    for writer in uncertain:
        pairs = ((writer, read_link_key(key)) for key, _ in facts.of(writer, LinkRecord))
        yield from (pair for pair in pairs if pair not in forgotten)
