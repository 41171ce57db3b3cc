"""Chooses which hosts connect to each other in a network too large for a full mesh, with the same result on every host.

The functions are pure. All hosts are placed on several hash rings ("circles") by their peer names. A host chooses a
link to its predecessor and to its successor on each circle. Both ends of a link therefore choose it, and adding or
removing a host changes only the links around that host. Such a graph is an expander: it stays connected when any third
of the hosts fails.

A link that was not chosen cannot always be dropped. Not every host can connect to every other, so that link may be the
only connection between two sites. `has_detour` decides by the length of a link, which is the smallest distance between
the link's two ends on any circle. A link may be dropped only if a path of shorter links connects its two ends. A link
on that path can in turn be dropped only in favour of still shorter links, so some path always remains. Hosts that
decide simultaneously, or on stale information, therefore never partition the network.

Source: Law and Siu, distributed construction of random expander networks (2003); the cycle rule of minimum spanning
trees.
"""

import heapq
from collections.abc import Iterator
from functools import lru_cache
from hashlib import blake2b

from core.mesh.routing.routing import Graph
from core.types import PeerName

POSITION_SIZE = 7
"""Bytes."""
CIRCUMFERENCE = 1 << 8 * POSITION_SIZE


def walks(graph: Graph, me: PeerName, circles: int) -> Iterator[tuple[PeerName, ...]]:
    """Yield all other peers in the order in which they follow this one, for each circle and direction."""
    for order in _orders(graph.names, circles):
        at = order.index(me)
        onward = order[at + 1 :] + order[:at]
        yield from (onward, onward[::-1])


def has_detour(graph: Graph, start: PeerName, end: PeerName, circles: int) -> bool:
    """Return whether two peers are joined by links that are all shorter than one between them would be."""
    limit = _length(start, end, circles)
    # A greedy search from the peer nearest to the destination finds a detour within a few dozen steps.
    waiting, seen = [(limit, start)], {start: None}
    while waiting and end not in seen:
        _, peer = heapq.heappop(waiting)
        for other in graph.neighbours(peer):
            if other not in seen and _length(peer, other, circles) < limit:
                seen[other] = None
                heapq.heappush(waiting, (_length(other, end, circles), other))
    return end in seen


def _length(one: PeerName, other: PeerName, circles: int) -> int:
    apart = [
        abs(here - there) for here, there in zip(_positions(one, circles), _positions(other, circles), strict=True)
    ]
    return min(*apart, CIRCUMFERENCE - max(apart))


@lru_cache(4)
def _orders(names: tuple[PeerName, ...], circles: int) -> tuple[tuple[PeerName, ...], ...]:
    by_circle = zip(*(_positions(name, circles) for name in names), strict=True)
    return tuple(tuple(name for _, name in sorted(zip(positions, names, strict=True))) for positions in by_circle)


@lru_cache(8_192)
def _positions(peer: PeerName, circles: int) -> tuple[int, ...]:
    texts = (f"{circle}\0{peer}".encode() for circle in range(circles))
    return tuple(int.from_bytes(blake2b(text, digest_size=POSITION_SIZE).digest()) for text in texts)
