"""Tracks the hosts to which local containers keep sending frames, and which therefore get a direct path.

In a large network, each host connects to only a few others and publishes those links for routing. A direct path is an
additional, ordinary connection that is not published, so it carries traffic only between its two ends. Frames are
routed over the published links until the direct path is up, and again when it fails or is closed, so traffic never
waits for it.

A host gets a direct path if containers send traffic to it during at least two of the last six seconds. ARP and
neighbour discovery do not count, so a single ping does not open a connection.

In a large network, the kernels also send an ARP request only to the host that has its address (`datapath/bpf/arp.h`).
Hosts do not use proxy ARP, because addresses can move without the agent's knowledge, for example with keepalived. IPv6
neighbour discovery is always broadcast, and a host that has just booted knows no addresses.

Source: Tailscale, whose packets use a relay until a direct path is found.
"""

from collections.abc import Iterable

from core.context import Context
from core.ordered_set import OrderedSet
from core.types import PeerName

BUSY_MS = 6_000
"""A path is opened at the second report within this time. One ping, or a scan of all hosts, opens none."""
IDLE_MS = 300_000
"""A path is closed after this long without frames. A failed one is not retried for the same time."""


class DirectPaths:
    """The times of recent traffic to each peer, on the monotonic clock."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._sent_ms: dict[PeerName, int] = {}
        self._wanted: OrderedSet[PeerName] = OrderedSet()
        self._paused_until_ms: dict[PeerName, int] = {}

    def traffic_seen(self, peers: Iterable[PeerName]) -> None:
        """Record that frames were sent to these peers since the last report."""
        now_ms = self._context.at.mono_ms
        for peer in peers:
            is_busy = peer in self._sent_ms and now_ms - self._sent_ms[peer] <= BUSY_MS
            if is_busy and now_ms >= self._paused_until_ms.get(peer, now_ms):
                self._wanted.add(peer)
            self._sent_ms[peer] = now_ms

    def wanted(self, count_max: int) -> list[PeerName]:
        """Return the peers that need a direct path. At the limit, idle paths are evicted and busy ones are kept."""
        now_ms = self._context.at.mono_ms
        self._sent_ms = {peer: at_ms for peer, at_ms in self._sent_ms.items() if now_ms - at_ms < IDLE_MS}
        self._paused_until_ms = {peer: at_ms for peer, at_ms in self._paused_until_ms.items() if now_ms < at_ms}
        self._wanted = OrderedSet(peer for peer in self._wanted if peer in self._sent_ms)
        return sorted(self._wanted, key=lambda peer: max(BUSY_MS, now_ms - self._sent_ms[peer]))[:count_max]

    def give_up(self, peer: PeerName) -> None:
        """Keep routing a peer's traffic over the graph for a while, because it does not respond or is at its connection
        limit."""
        self._wanted.discard(peer)
        self._paused_until_ms[peer] = self._context.at.mono_ms + IDLE_MS
