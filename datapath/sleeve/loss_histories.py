"""Keeps the measured packet loss of each neighbour for longer than its tunnels.

Heavy loss breaks the control connection, and each new connection has a new tunnel. If the measurements ended with the
tunnel, the worst links would never be reported.
"""

from collections.abc import Collection
from dataclasses import dataclass, field

from core.health.link_quality import LinkQuality
from core.mesh.transports.link_meter import LossHistory

DISCONNECTED_MAX = 64
"""The number of former neighbours whose loss is kept."""


@dataclass(frozen=True, slots=True)
class NeighbourLoss:
    """The loss of the two UDP transports to one neighbour."""

    fastdp: LossHistory = field(default_factory=LossHistory)
    sleeve: LossHistory = field(default_factory=LossHistory)

    def lasting(self, now_us: int) -> LinkQuality:
        """Return the figures of a transport with lasting loss; empty ones if neither has any."""
        qualities = (self.sleeve.quality(now_us), self.fastdp.quality(now_us))
        return next((quality for quality in qualities if quality.is_loss_lasting), LinkQuality())


class LossHistories:
    """The loss of the current and the most recent neighbours."""

    def __init__(self) -> None:
        self._by_peer: dict[str, NeighbourLoss] = {}

    def of(self, peer: str) -> NeighbourLoss:
        """Return the history that a new tunnel to a peer continues."""
        loss = self._by_peer[peer] = self._by_peer.pop(peer, NeighbourLoss())
        return loss

    def trim(self, neighbours: Collection[str]) -> None:
        """Forget the oldest former neighbours beyond the limit."""
        disconnected = [peer for peer in self._by_peer if peer not in neighbours]
        for peer in disconnected[:-DISCONNECTED_MAX]:
            del self._by_peer[peer]

    def lasting(self, now_us: int) -> dict[str, LinkQuality]:
        """Return the figures of the peers with lasting loss."""
        qualities = ((peer, loss.lasting(now_us)) for peer, loss in self._by_peer.items())
        return {peer: quality for peer, quality in qualities if quality.is_loss_lasting}
