"""Tracks outstanding gossip requests: which neighbour was asked for an origin's facts, and which others have them.

Several neighbours announce the same change almost simultaneously, and it is requested from the first. `Gossip` records
the others here for two reasons: they need no announcement of what they already have, and one of them is the fallback if
the request times out.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from core.types import LinkId
from crdt.fact import Origin

REQUEST_TIMEOUT_MS = 2_000
"""The timeout after which another neighbour is asked. Each response to a request that is no newer restarts it: a new
host requests everything at once, and needs many seconds to read the facts of a large network."""


@dataclass(slots=True)
class _Ask:
    """A request for the new facts of one origin."""

    link: LinkId
    """The neighbour that was asked."""
    at_ms: int
    """When it was asked, on the monotonic clock."""
    offers: dict[LinkId, int] = field(default_factory=dict)
    """The neighbours that have announced new facts, and up to which number."""


class PendingRequests:
    """The outstanding requests, by origin."""

    def __init__(self) -> None:
        self._asks: dict[Origin, _Ask] = {}
        self._progress: dict[LinkId, tuple[int, int]] = {}
        """The request time and arrival time of each neighbour's last response."""
        self.unreliable: frozenset[LinkId] = frozenset()
        """Connections whose probes have just failed. They are skipped if another neighbour has the facts."""

    def __bool__(self) -> bool:
        return bool(self._asks)

    def offered(self, origin: Origin, seq: int, link: LinkId, now_ms: int) -> bool:
        """Record that a neighbour has new facts of an origin; return whether to ask it for them now."""
        ask = self._asks.get(origin)
        if ask is None:
            self._asks[origin] = _Ask(link, now_ms, {link: seq})
            return True
        ask.offers[link] = seq
        if not self._is_late(ask, now_ms):
            return False
        ask.link, ask.at_ms = link, now_ms
        return True

    def answered(self, origin: Origin, seq: int, link: LinkId, now_ms: int) -> tuple[dict[LinkId, int], LinkId | None]:
        """Record that a neighbour has sent an origin's facts up to a number.

        Returns the neighbours that have announced facts, with their numbers. If one has announced even newer facts, the
        second value is the neighbour to ask next.
        """
        ask = self._asks.get(origin)
        if ask is None:
            return {}, None
        if ask.link == link:
            self._progress[link] = ask.at_ms, now_ms
        if ask.offers.get(link, 0) > seq:
            # It has fewer facts than it announced: an honest neighbour sends all it has.
            del ask.offers[link]
        if max(ask.offers.values(), default=0) <= seq:
            del self._asks[origin]
            return ask.offers, None
        return ask.offers, self._ask_next(origin, now_ms) if ask.link == link else None

    def lost(self, link: LinkId, now_ms: int) -> tuple[tuple[Origin, LinkId | None], ...]:
        """Remove a neighbour; return the origins it was asked for, each with the neighbour to ask instead, if any."""
        self._progress.pop(link, None)
        orphaned = []
        for origin, ask in self._asks.items():
            ask.offers.pop(link, None)
            if ask.link == link:
                orphaned.append(origin)
        return tuple((origin, self._ask_next(origin, now_ms)) for origin in orphaned)

    def overdue(self, now_ms: int) -> tuple[tuple[Origin, LinkId | None], ...]:
        """Return the origins whose requests have timed out, each with the neighbour to ask instead, if any."""
        late = [origin for origin, ask in self._asks.items() if self._is_late(ask, now_ms)]
        for origin in late:
            self._asks[origin].offers.pop(self._asks[origin].link, None)
        return tuple((origin, self._ask_next(origin, now_ms)) for origin in late)

    def _is_late(self, ask: _Ask, now_ms: int) -> bool:
        if ask.link in self.unreliable and not self.unreliable.issuperset(ask.offers):
            return True
        asked_ms, answered_ms = self._progress.get(ask.link, (ask.at_ms, ask.at_ms))
        since_ms = max(ask.at_ms, answered_ms) if asked_ms <= ask.at_ms else ask.at_ms
        return now_ms - since_ms >= REQUEST_TIMEOUT_MS

    def _ask_next(self, origin: Origin, now_ms: int) -> LinkId | None:
        """Choose the neighbour that has announced the highest number; without any, drop the request."""
        ask = self._asks[origin]
        if not ask.offers:
            del self._asks[origin]
            return None
        ask.link, ask.at_ms = max(ask.offers, key=ask.offers.__getitem__), now_ms
        return ask.link
