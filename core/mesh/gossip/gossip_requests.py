"""Tracks this host's outstanding requests for replicated records, so that it requests each from only one neighbour.

Several neighbours announce the same new records almost simultaneously, and `core.mesh.gossip.gossip` requests them from
the first. This module remembers the other neighbours for two reasons: the records need not be announced back to them,
and one of them is the fallback if the request times out.
"""

from dataclasses import dataclass, field

from core.types import LinkId
from crdt.fact import Origin

REQUEST_TIMEOUT_MS = 2_000
"""The timeout after which a request is sent to another neighbour. A response to this or an earlier request restarts it,
because a new host requests everything at once, and needs many seconds to read the facts of a large network."""


@dataclass(slots=True)
class _Request:
    """A request for the new facts of one origin."""

    link: LinkId
    """The neighbour to which the request was sent."""
    at_ms: int
    """When the request was sent, on the monotonic clock."""
    offers: dict[LinkId, int] = field(default_factory=dict)
    """The neighbours that have announced new facts, and up to which number."""


class PendingRequests:
    """The outstanding requests, by origin."""

    def __init__(self) -> None:
        self._requests: dict[Origin, _Request] = {}
        self._progress: dict[LinkId, tuple[int, int]] = {}
        """The request time and arrival time of each neighbour's last response."""
        self.unreliable: frozenset[LinkId] = frozenset()
        """Connections whose probes have just failed. They are skipped if another neighbour has the facts."""

    def __bool__(self) -> bool:
        return bool(self._requests)

    def offered(self, origin: Origin, seq: int, link: LinkId, now_ms: int) -> bool:
        """Record that a neighbour has new facts of an origin; return whether to request them from it now."""
        request = self._requests.get(origin)
        if request is None:
            self._requests[origin] = _Request(link, now_ms, {link: seq})
            return True
        request.offers[link] = seq
        if not self._is_late(request, now_ms):
            return False
        request.link, request.at_ms = link, now_ms
        return True

    def answered(self, origin: Origin, seq: int, link: LinkId, now_ms: int) -> tuple[dict[LinkId, int], LinkId | None]:
        """Record that a neighbour has sent an origin's facts up to a number.

        Returns the neighbours that have announced facts, with their numbers. If one has announced even newer facts, the
        second value is the neighbour to try next.
        """
        request = self._requests.get(origin)
        if request is None:
            return {}, None
        if request.link == link:
            self._progress[link] = request.at_ms, now_ms
        if request.offers.get(link, 0) > seq:
            # It has fewer facts than it announced: an honest neighbour sends all it has.
            del request.offers[link]
        if max(request.offers.values(), default=0) <= seq:
            del self._requests[origin]
            return request.offers, None
        return request.offers, self._try_next_link(origin, now_ms) if request.link == link else None

    def lost(self, link: LinkId, now_ms: int) -> tuple[tuple[Origin, LinkId | None], ...]:
        """Remove a neighbour; return the origins requested from it, each with a fallback neighbour, if any."""
        self._progress.pop(link, None)
        orphaned = []
        for origin, request in self._requests.items():
            request.offers.pop(link, None)
            if request.link == link:
                orphaned.append(origin)
        return tuple((origin, self._try_next_link(origin, now_ms)) for origin in orphaned)

    def overdue(self, now_ms: int) -> tuple[tuple[Origin, LinkId | None], ...]:
        """Return the origins whose requests have timed out, each with a fallback neighbour, if any."""
        late = [origin for origin, request in self._requests.items() if self._is_late(request, now_ms)]
        for origin in late:
            self._requests[origin].offers.pop(self._requests[origin].link, None)
        return tuple((origin, self._try_next_link(origin, now_ms)) for origin in late)

    def _is_late(self, request: _Request, now_ms: int) -> bool:
        if request.link in self.unreliable and not self.unreliable.issuperset(request.offers):
            return True
        requested_ms, answered_ms = self._progress.get(request.link, (request.at_ms, request.at_ms))
        since_ms = max(request.at_ms, answered_ms) if requested_ms <= request.at_ms else request.at_ms
        return now_ms - since_ms >= REQUEST_TIMEOUT_MS

    def _try_next_link(self, origin: Origin, now_ms: int) -> LinkId | None:
        """Choose the neighbour that has announced the highest number; without any, drop the request."""
        request = self._requests[origin]
        if not request.offers:
            del self._requests[origin]
            return None
        request.link, request.at_ms = max(request.offers, key=request.offers.__getitem__), now_ms
        return request.link
