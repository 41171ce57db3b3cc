"""Removes dead hosts (`weave rmpeer`) from a network that has not divided its address range, or has none.

No address changes its owner, so no vote is needed. If a target has joined a ring that this host has not heard of, it
has written further facts, and the removal does not count where those are known (`core.facts.removed_peers`).
"""

from core.context import Context
from core.facts.removed_peers import retire
from core.facts.types import HomeRecord, SeedAccepted
from core.ipam.removal.takeover import RemovalAdvice, resolve_targets
from core.persistence.previous_incarnations import has_recovered
from core.types import PeerName, RequestId


def has_no_ring(context: Context) -> bool:
    """Return whether no known host is in a ring, or has voted for one."""
    is_in_ring = any(home.ring for _, _, home in context.facts.all(HomeRecord))
    return has_recovered(context) and not is_in_ring and not context.facts.has(SeedAccepted)


def remove_without_ring(context: Context, request: RequestId, names: tuple[str, ...], advice: RemovalAdvice) -> None:
    """Record the removal of these peers, or refuse and change nothing."""
    peers = resolve_targets(context, names, (), advice)
    if isinstance(peers, str):
        context.refuse(request, peers)
        return
    for peer in map(PeerName, peers):
        context.write(retire(context, peer, ()))
    lines = (*(f"0 IPs taken over from {name}" for name in peers.values()), *map(advice, map(PeerName, peers)))
    context.answer(request, "\n".join(filter(None, lines)))
