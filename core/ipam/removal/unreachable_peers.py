"""Tracks how long peers have been unreachable, so that advice to run `weave rmpeer` can warn about recent outages.

The times are kept in memory. A peer that this agent has never reached counts as unreachable since the agent started.
"""

from collections.abc import Iterable

from core.component import Component
from core.context import Context
from core.events import Started
from core.types import PeerName
from core.wording.peer_names import PeerLabels

HELD_LINKS_MS = 120_000
"""A host that has vanished counts as reachable for less than this: connections time out, and then links are held."""
RECENT_MS = 3_600_000
"""A host that has been unreachable for less may be rebooting, or under maintenance."""
CAVEAT = " (this host has seen "
"""How the result of `removal_caveat` begins."""


class Absences(Component):
    """Keeps `Context.lost_ms` up to date."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._reached: frozenset[PeerName] = frozenset()

    def started(self, _event: Started) -> None:
        self._context.started_ms = self._context.at.mono_ms

    def facts_changed(self) -> None:
        """Note the peers that have just become unreachable."""
        context, reached = self._context, self._context.network.reached
        if reached is not self._reached:
            context.lost_ms.update(dict.fromkeys(sorted(self._reached - reached), context.at.mono_ms))
            self._reached = reached


def removal_caveat(context: Context, peers: Iterable[PeerName]) -> str:
    """Return a warning to append to advice to run `weave rmpeer` on these peers; empty if all have been down for
    long."""
    lost = (peer for peer in peers if not context.network.reachable(peer))
    absent_ms = {peer: context.at.mono_ms - context.lost_ms.get(peer, context.started_ms) for peer in lost}
    recent = [peer for peer, span_ms in absent_ms.items() if span_ms < RECENT_MS]
    if not recent:
        return ""
    minutes = max(absent_ms[peer] for peer in recent) // 60_000
    span = {0: "less than a minute", 1: "only 1 minute"}.get(minutes, f"only {minutes} minutes")
    names = PeerLabels(context).listed(recent)
    return f"{CAVEAT}{names} unreachable for {span}; do not remove a host that may come back)"
