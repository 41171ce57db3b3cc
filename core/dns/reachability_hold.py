"""Stops serving the DNS records of a host's containers when that host has been unreachable for a few seconds.

DNS responses should not point to containers that cannot be reached, but most outages are short, so a hold-down timer
delays the change. The records are only withheld, not deleted, so they are served again as soon as the host is
reachable. `core.dns.zone` calls this module when reachability changes.
"""

from collections.abc import Collection, Iterable

from core.context import Context
from core.ordered_set import OrderedSet
from core.types import PeerName

TIMER = "names/"
HOLD_DOWN_MS = 5_000
"""How long a host's records are served after its last path is lost. A transport failover takes up to 3 s."""
START_MS = 60_000
"""How long an agent without any data path counts as starting: the longest that its sleeve may take."""


class ReachabilityHold:
    """The peers that are present, that is, whose records are served.

    A peer is present if container traffic has a path to it. A peer without such a path is present in three cases:
    - For `HOLD_DOWN_MS` after the path was lost.
    - For `HOLD_DOWN_MS` after the peer has reconnected or has published a change to its links, because a path follows
      within a second or two.
    - While this agent is starting, if its control messages reach the peer. On a busy machine the datapath takes a while
      to start, and names should resolve as soon as `weave launch` returns. This case ends when the first path to any
      peer is up, or after `START_MS`.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._reached: frozenset[PeerName] = frozenset()
        self._connected: frozenset[PeerName] = frozenset()
        self._held: OrderedSet[PeerName] = OrderedSet()
        self._start_ends_ms: int | None = None
        """On the monotonic clock. None before the first peer is connected, and 0 once frames have reached a peer."""

    @property
    def is_starting(self) -> bool:
        """Whether no data path is up yet, but one is expected soon."""
        return self._start_ends_ms is not None and self._context.at.mono_ms < self._start_ends_ms

    def is_present(self, peer: PeerName) -> bool:
        return peer == self._context.me or peer in self._reached or peer in self._held

    def update(self, reached: Collection[PeerName], connected: frozenset[PeerName]) -> list[PeerName]:
        """Record which peers have a data path and which are connected; return the peers that have become present.

        O(peers).
        """
        before, now = self._reached, frozenset(reached)
        if now:
            self._start_ends_ms = 0
        elif self._start_ends_ms is None and connected - {self._context.me}:
            self._start_ends_ms = self._context.at.mono_ms + START_MS
        returned = sorted(peer for peer in now - before if not self.is_present(peer))
        for peer in sorted(before - now):
            self._hold(peer)
        returned += self.peer_facts_arrived(sorted(connected - self._connected - now - before))
        for peer in sorted(now - before):
            if peer in self._held:
                self._context.mark("names.back-in-time")
                self._held.remove(peer)
                self._context.timer(TIMER + peer, None)
        self._reached, self._connected = now, connected
        return returned

    def peer_facts_arrived(self, peers: Iterable[PeerName]) -> list[PeerName]:
        """Hold peers that have new facts but no data path; return those that have become present."""
        returned = [peer for peer in peers if not self.is_present(peer)]
        for peer in returned:
            self._hold(peer)
        return returned

    def _hold(self, peer: PeerName) -> None:
        self._held.add(peer)
        self._context.timer(TIMER + peer, HOLD_DOWN_MS)

    def timer(self, name: str) -> PeerName | None:
        """End the hold of a peer; return it if it is not present any more."""
        peer = PeerName(name.removeprefix(TIMER))
        if peer not in self._held:
            return None
        if peer in self._connected and self.is_starting:
            self._hold(peer)
            return None
        self._context.mark("names.withheld")
        self._held.remove(peer)
        return peer
