"""Tracks the peers whose addresses were taken over (`weave rmpeer`), and detects when they come back.

Each peer publishes a numbered log of records, its stream. A takeover writes a `RetiredRecord`, which holds the last
known position in the removed peer's stream. The peer counts as removed until it publishes a record beyond that
position. A removed peer owns no address ranges and holds no leases.
"""

from __future__ import annotations

from core.context import Context
from core.facts.keys import home_key, read_retired_key, retired_key
from core.facts.purge_list import Position as Position
from core.facts.types import HomeRecord, RetiredRecord, SeedAccepted, put
from core.ordered_set import OrderedSet
from core.types import PeerName
from crdt.fact import Change, Origin


def retire(context: Context, peer: PeerName, missing: tuple[str, ...]) -> Change:
    """Return the change that records the takeover of a peer's addresses, with the last known position in its stream."""
    incarnation, seq = position(context, peer)
    return put(retired_key(peer), RetiredRecord(incarnation, seq, context.at.wall_ms, missing))


def position(context: Context, peer: PeerName) -> Position:
    """Return the last known position in a peer's stream; zeros for an unknown peer."""
    incarnation = context.facts.incarnation(peer)
    if incarnation is None:
        return (0, 0)
    head = context.store.head(Origin(peer, incarnation))
    return (incarnation, 0 if head is None else head.seq)


def removed_peers(context: Context) -> OrderedSet[PeerName]:
    """Return the peers that were removed and have written nothing since; the addresses they used are free.

    A peer that has written more than its remover knew is alive, or was at the removal, so it counts like any other.
    Purged peers are left out, because they have no facts (`Context.is_purged`), unless this host is one.
    """
    removed: OrderedSet[PeerName] = OrderedSet()
    if context.purged and context.purged.covers(context.me, position(context, context.me)):
        removed.add(context.me)
    for _, key, record in context.facts.all(RetiredRecord):
        peer = read_retired_key(key)
        if position(context, peer) <= (record.incarnation, record.seq):
            removed.add(peer)
    return removed


def departed_peers(context: Context) -> OrderedSet[PeerName]:
    """Return the unreachable peers that were removed or have left (`weave reset`), and are not purged yet. O(peers)."""
    facts, removed = context.facts, removed_peers(context)
    return OrderedSet(
        peer
        for peer in facts.peers()
        if peer != context.me
        and (peer in removed or facts.get(peer, home_key(), HomeRecord) is None)
        and not context.network.reachable(peer)
    )


def is_obsolete(context: Context, peer: PeerName, record: RetiredRecord) -> bool:
    """Return whether the purge list has replaced the record of a removal.

    The records about hosts of the initial division stay, because version 0.7.0 would wait for their votes.
    """
    if not context.purged.covers(peer, (record.incarnation, record.seq)):
        return False
    return not any(peer in vote.value for _, _, vote in context.facts.all(SeedAccepted))


def removals(context: Context, peer: PeerName) -> list[tuple[PeerName, RetiredRecord]]:
    """Return the removals of a peer with their removers, oldest first by the clocks of the removers."""
    key = retired_key(peer)
    records = [(writer, record) for writer, record_key, record in context.facts.all(RetiredRecord) if record_key == key]
    return sorted(records, key=lambda entry: (entry[1].at_ms, entry[0]))
