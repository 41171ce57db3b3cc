"""Writes and reads the records of peers whose addresses were taken over (`weave rmpeer`).

A removed peer owns no address ranges and holds no leases. `core.facts.stream_positions` decides who counts as removed.
"""

from core.context import Context
from core.facts.keys import retired_key
from core.facts.membership import membership_of
from core.facts.purge_list import Position as Position
from core.facts.stream_positions import last_position
from core.facts.types import RetiredRecord, put
from core.ordered_set import OrderedSet
from core.types import PeerName
from crdt.fact import Change


def retire(context: Context, peer: PeerName, missing: tuple[str, ...]) -> Change:
    """Return the change that records the takeover of a peer's addresses, with the last known position in its stream."""
    incarnation, seq = position(context, peer)
    return put(retired_key(peer), RetiredRecord(incarnation, seq, context.at.wall_ms, missing))


def position(context: Context, peer: PeerName) -> Position:
    """Return the last known position in a peer's stream; zeros for an unknown peer."""
    return last_position(context.facts, context.store, peer)


def departed_peers(context: Context, reached: frozenset[PeerName]) -> OrderedSet[PeerName]:
    """Return the unreachable peers that were removed or have left (`weave reset`), and are not purged yet. O(peers)."""
    unreachable = (peer for peer in context.facts.peers() if peer != context.me and peer not in reached)
    return OrderedSet(peer for peer in unreachable if membership_of(context, peer).has_departed)


def is_obsolete(context: Context, peer: PeerName, record: RetiredRecord) -> bool:
    """Return whether the purge list has replaced the record of a removal."""
    return context.purged.covers(peer, (record.incarnation, record.seq))


def removals(context: Context, peer: PeerName) -> list[tuple[PeerName, RetiredRecord]]:
    """Return the removals of a peer with their removers, oldest first by the clocks of the removers."""
    key = retired_key(peer)
    records = [(writer, record) for writer, record_key, record in context.facts.all(RetiredRecord) if record_key == key]
    return sorted(records, key=lambda entry: (entry[1].at_ms, entry[0]))
