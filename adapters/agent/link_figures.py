"""Reads the quality of this host's links from the sleeve process, and its traffic counters from the kernel.

Both are read only when a status is requested, so an idle host does no work for them.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence

from core.health.link_quality import LinkQuality
from core.mesh.mesh import Mesh
from core.types import PeerName, ShortId

FRESH_S = 1.0
"""A measurement is reused for this long, so that clients that poll the status do not keep the sleeve process busy."""
TIMEOUT_S = 0.25
"""The sleeve process usually responds within a millisecond. A status must not wait for one that hangs."""
STALE_S = 30.0
"""While the process does not respond, its last response is used for this long."""


class LinkFigures:
    """The figures of one agent. Used on the asyncio thread."""

    def __init__(
        self,
        mesh: Mesh,
        read_quality: Callable[[], Awaitable[Mapping[PeerName, LinkQuality]]],
        read_traffic: Callable[[Sequence[ShortId]], Mapping[ShortId, tuple[int, int]]],
    ) -> None:
        """`read_quality` may raise OSError. `read_traffic` returns bytes sent and received, and does not block."""
        self._mesh = mesh
        self._read_quality = read_quality
        self._read_traffic = read_traffic
        self._quality: Mapping[PeerName, LinkQuality] = {}
        self._requested_s = self._answered_s = -STALE_S
        self._lock = asyncio.Lock()

    async def measure(self) -> None:
        """Update `quality`, unless it is fresh."""
        async with self._lock:
            if time.monotonic() - self._requested_s < FRESH_S:
                return
            self._requested_s = time.monotonic()
            try:
                async with asyncio.timeout(TIMEOUT_S):
                    self._quality = await self._read_quality()
            except OSError:
                # The process is busy or restarting. `SleeveWatch` reports that, and the figures expire.
                return
            self._answered_s = time.monotonic()

    def quality(self) -> dict[PeerName, LinkQuality]:
        """Return the figures of the current neighbours, and the lasting loss of former ones, as last measured."""
        if time.monotonic() - self._answered_s >= STALE_S:
            return {}
        neighbours = self._mesh.sessions.links
        return {
            peer: quality for peer, quality in self._quality.items() if peer in neighbours or quality.is_loss_lasting
        }

    def traffic(self) -> dict[PeerName, tuple[int, int]]:
        """Return the bytes sent to and received from each reachable host.

        In a large network, only neighbours are included. Otherwise the number of time series would grow quadratically.
        """
        mesh, short_ids = self._mesh, self._mesh.short_ids.of_peers()
        peers = mesh.sessions.links if mesh.sessions.own_links.is_sparse else mesh.next_hops
        by_short_id = {short_ids[peer]: peer for peer in peers if peer in short_ids}
        return {by_short_id[number]: counts for number, counts in self._read_traffic(tuple(by_short_id)).items()}
