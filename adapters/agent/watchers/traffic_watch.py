"""In a large network, reports the peers that this host sends traffic to, so that the replica opens direct paths."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from adapters.agent.part import AgentPart
from core.events import Event, PeerTrafficSeen
from core.replica import Replica

INTERVAL_S = 1.0


class TrafficWatch(AgentPart):
    """Polls the datapath once a second."""

    def __init__(self, replica: Replica, take: Callable[[], tuple[int, ...]], report: Callable[[Event], None]) -> None:
        """`take` returns the short IDs to which frames were sent since its last call."""
        self._replica = replica
        self._take = take
        self._report = report

    async def run(self) -> None:
        """Run until cancelled. Raises: OSError."""
        while True:
            await asyncio.sleep(INTERVAL_S)
            if self._replica.mesh.sessions.own_links.is_sparse and (short_ids := self._take()):
                self._report(PeerTrafficSeen(short_ids))
