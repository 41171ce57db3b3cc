"""Computes the web UI's topology map from the running agent's state, and measures its links."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from adapters.agent.kernel.kernel_access import KernelAccess
from adapters.agent.status_reader import Lane, StatusReader
from adapters.agent.web_ui.event_stream import DrawMap
from core.health.link_quality import loss_text, round_trip_text
from core.replica import Replica
from core.types import PeerName
from core.views.policy_access import AccessCache
from core.views.topology_map.rates import Traffic, rates
from core.views.topology_map.relayed_pairs import routes_of
from core.views.topology_map.snapshot import Section, link_id
from core.views.topology_map.whole_map import map_of


@dataclass(slots=True)
class Reading:
    """The traffic counters when they were read last."""

    at_ms: int
    """On the monotonic clock."""
    traffic: Traffic
    """Bytes since the datapath was created."""


class LiveSource:
    """Reads the state of one agent. It changes nothing."""

    def __init__(self, replica: Replica, status: StatusReader, kernel: KernelAccess) -> None:
        self._replica = replica
        self._status = status
        self._kernel = kernel
        self._reading = Reading(0, {})
        self._access = AccessCache()

    def revision(self) -> object:
        """Return a value that changes with the facts and the mesh. Other parts of the map may change without it."""
        mesh = self._replica.mesh
        return self._replica.facts.revision, mesh.in_sync, mesh.reached, mesh.transport_selection.link_policies

    async def view[T](self, compute: Callable[[DrawMap], T]) -> T:
        """Run a function on the map's thread. Its argument draws the map of a snapshot taken after this call."""
        queue = self._status.queue(Lane.MAP, is_root=False)
        return await queue.run(compute, lambda snapshot: compute(partial(map_of, snapshot, self._access)))

    async def routes(self, host: PeerName) -> Section:
        """Return the relayed routes of one host."""
        queue = self._status.queue(Lane.MAP, is_root=False)
        return await queue.run(("routes", host), lambda snapshot: routes_of(snapshot.status, snapshot.facts, host))

    async def rates(self, now_ms: int) -> dict[str, tuple[int, int]]:
        """Return the bytes per second, out and in, of each link of this host since the last call; at first nothing."""
        mesh, previous = self._replica.mesh, self._reading
        short_ids, hops = mesh.short_ids.of_peers(), mesh.next_hops
        traffic = await self._kernel.traffic([short_ids[peer] for peer in hops if peer in short_ids])
        self._reading = Reading(now_ms, traffic)
        span_ms = now_ms - previous.at_ms
        me = PeerName(self._replica.facts.me.peer)
        return rates(previous.traffic, traffic, span_ms, me=me, numbers=short_ids, hops=hops)

    async def quality(self) -> dict[str, tuple[str, str]]:
        """Return the round-trip time and the loss of each link of this host, as text."""
        me, links = self._replica.facts.me.peer, await self._status.measure_links()
        return {link_id(me, peer): (round_trip_text(quality), loss_text(quality)) for peer, quality in links.items()}
