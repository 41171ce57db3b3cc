"""Peers whose addresses were taken over (`weave rmpeer`), and whether they have come back.

A takeover leaves a `RetiredRecord` that says how much of the peer's stream was known. As long as the peer has written
nothing more, it counts as removed: it owns and uses nothing. IPAM, attachments and `weave why` ask here.
"""

from __future__ import annotations

from core.context import Context
from core.facts.keys import read_retired_key, retired_key
from core.facts.types import RetiredRecord, put
from core.types import PeerName
from crdt.fact import Change, Origin

Position = tuple[int, int]
"""Incarnation and sequence number: how far a peer's facts are known."""


def retire(context: Context, peer: PeerName, missing: tuple[str, ...]) -> Change:
    """Return the change that records that this host has taken over a peer's addresses, and how far it knew the peer."""
    incarnation, seq = position(context, peer)
    return put(retired_key(peer), RetiredRecord(incarnation, seq, context.at.wall_ms, missing))


def position(context: Context, peer: PeerName) -> Position:
    """Return how far a peer's facts are known here; zeros for an unknown peer."""
    incarnation = context.facts.incarnation(peer)
    if incarnation is None:
        return (0, 0)
    head = context.store.head(Origin(peer, incarnation))
    return (incarnation, 0 if head is None else head.seq)


def removed_peers(context: Context) -> dict[PeerName, None]:
    """Return the peers that were removed and have written nothing since; the addresses they used are free.

    A peer that has written more than its remover knew is alive, or was at the removal, so it counts like any other.
    """
    found: dict[PeerName, None] = {}
    for _, key, record in context.facts.all(RetiredRecord):
        peer = read_retired_key(key)
        if position(context, peer) <= (record.incarnation, record.seq):
            found[peer] = None
    return found


def removals(context: Context, peer: PeerName) -> list[tuple[PeerName, RetiredRecord]]:
    """Return the removals of a peer with their removers, oldest first by the clocks of the removers."""
    key = retired_key(peer)
    found = [(writer, record) for writer, place, record in context.facts.all(RetiredRecord) if place == key]
    return sorted(found, key=lambda entry: (entry[1].at_ms, entry[0]))
