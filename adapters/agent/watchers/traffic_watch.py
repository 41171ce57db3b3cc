"""Reports the peers that this host sends traffic to, so that the agent can connect to them directly.

This is needed only in a large network, whose hosts do not form a full mesh (`docs/explanation/transports.md`).
"""

import asyncio
from collections.abc import Callable

from adapters.agent.loop import Loop
from adapters.agent.part import AgentPart
from adapters.shared.clock import until_tick_s
from core.events import PeerTrafficSeen
from core.replica import Replica

INTERVAL_S = 1.0


class TrafficWatch(AgentPart):
    """Polls the datapath once a second, while the network is large."""

    job = "watching the traffic to peers"

    def __init__(self, replica: Replica, take: Callable[[], tuple[int, ...]], loop: Loop) -> None:
        """`take` returns the short IDs to which frames were sent since its last call."""
        self._links = replica.mesh.sessions.own_links
        self._take = take
        self._loop = loop

    async def run(self) -> None:
        """Run until cancelled. Raises: OSError."""
        while True:
            await self._loop.wait_for(lambda: self._links.is_sparse)
            await asyncio.sleep(until_tick_s(INTERVAL_S))
            if self._links.is_sparse and (short_ids := self._take()):
                self._loop.report(PeerTrafficSeen(short_ids))
