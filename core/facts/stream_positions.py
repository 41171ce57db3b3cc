"""Finds how far each peer's stream is known, and from that, which peers count as removed (`weave rmpeer`).

A takeover writes a `RetiredRecord`, which holds the last known position in the removed peer's stream. The peer counts
as removed until it publishes a record beyond that position. Components ask `Context.removed_peers`.
"""

from core.facts.index import FactIndex
from core.facts.keys import read_retired_key
from core.facts.purge_list import Position, PurgeList
from core.facts.types import RetiredRecord
from core.ordered_set import OrderedSet
from core.types import PeerName
from crdt.fact import Origin
from crdt.store import Store


def last_position(facts: FactIndex, store: Store, peer: PeerName) -> Position:
    """Return the last known position in a peer's stream; zeros for an unknown peer."""
    incarnation = facts.incarnation(peer)
    if incarnation is None:
        return (0, 0)
    facts.inputs.read(peer)
    return (incarnation, store.seq(Origin(peer, incarnation)))


def find_removed_peers(facts: FactIndex, store: Store, purged: PurgeList) -> OrderedSet[PeerName]:
    """Return the peers that were removed and have written nothing since; the addresses they used are free.

    A peer that has written more than its remover knew is alive, or was at the removal, so it counts like any other.
    Purged peers are left out, because they have no facts (`Context.is_purged`), unless this host is one.
    """
    removed: OrderedSet[PeerName] = OrderedSet()
    me = PeerName(facts.me.peer)
    if purged.get(me) is not None and purged.covers(me, last_position(facts, store, me)):
        removed.add(me)
    for _, key, record in facts.all(RetiredRecord):
        peer = read_retired_key(key)
        if last_position(facts, store, peer) <= (record.incarnation, record.seq):
            removed.add(peer)
    return removed
