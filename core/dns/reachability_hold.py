"""Decides which hosts' names are answered: those that frames reach, and for a while those that they reached lately.

The names of a host that is cut off are answered for `HOLD_DOWN_MS` more, because most cuts are short. After that they
are withheld, not forgotten: once frames reach the host again, its names are answered at once, and nothing has to be
sent for that. A host that is connected again, or that has new link facts, is held in the same way, because frames
follow within a second or two.

An agent that has just started holds all connected hosts for up to `START_MS`, until frames reach any host. On a busy
host the datapath takes a while to start, and whoever has typed `weave launch` wants to reach others by name now.

`Zone` calls this file when reachable peers or link facts change.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from core.context import Context
from core.types import PeerName

TIMER = "names/"
HOLD_DOWN_MS = 5_000
"""How long the names of a host are answered after the last path to it is lost: a change of transport takes up to 3
s."""
START_MS = 60_000
"""How long an agent without any reachable host may still be starting: as long as its sleeve may take."""


class ReachabilityHold:
    """The peers that are present, which means that their names are answered."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._reached: frozenset[PeerName] = frozenset()
        self._connected: frozenset[PeerName] = frozenset()
        self._held: dict[PeerName, None] = {}
        self._start_ends_ms: int | None = None
        """On the monotonic clock. None before the first peer is connected, and 0 once frames have reached a peer."""

    @property
    def is_starting(self) -> bool:
        """Whether frames have reached no peer yet but may do so soon."""
        return self._start_ends_ms is not None and self._context.at.mono_ms < self._start_ends_ms

    def is_present(self, peer: PeerName) -> bool:
        return peer == self._context.me or peer in self._reached or peer in self._held

    def update(self, reached: Collection[PeerName], connected: frozenset[PeerName]) -> list[PeerName]:
        """Take in which peers frames reach and which are connected; return the peers that have become present.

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
                del self._held[peer]
                self._context.timer(TIMER + peer, None)
        self._reached, self._connected = now, connected
        return returned

    def peer_facts_arrived(self, peers: Iterable[PeerName]) -> list[PeerName]:
        """Hold peers that frames do not reach but that have new facts; return those that have become present."""
        returned = [peer for peer in peers if not self.is_present(peer)]
        for peer in returned:
            self._hold(peer)
        return returned

    def _hold(self, peer: PeerName) -> None:
        self._held[peer] = None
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
        del self._held[peer]
        return peer
