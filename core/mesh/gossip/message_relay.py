"""Forwards control messages hop by hop to peers that this host is not directly connected to.

Delivery is best effort; the sender retries. Only requests for address space and their refusals are relayed.
"""

from core.context import Context
from core.effects import Send
from core.mesh.connections.sessions import Sessions
from core.mesh.routing.routing import next_hops
from core.mesh.routing.topology import Topology, only_links_to
from core.protocol.messages import Routed, SpaceAsk, SpaceRefused
from core.protocol.wire import TTL_MAX
from core.types import PeerName

RoutedMessage = tuple[PeerName, SpaceAsk | SpaceRefused]
"""The sender, and the message."""


class Relay:
    """Forwards messages over all sessions, also to neighbours to which no frames get through."""

    def __init__(self, context: Context, topology: Topology, sessions: Sessions) -> None:
        self._context = context
        self._topology = topology
        self._sessions = sessions

    def send(self, peer: PeerName, body: SpaceAsk | SpaceRefused) -> bool:
        """Send a message; return False if there is no route to the peer."""
        return self._forward(Routed(self._context.me, peer, TTL_MAX, body))

    def received(self, message: Routed) -> tuple[RoutedMessage, ...]:
        """Return a message that is addressed to this host; forward any other."""
        if message.destination == self._context.me:
            return ((message.source, message.body),)
        if message.ttl > 0:
            self._context.mark("relay.passed-on")
            self._forward(Routed(message.source, message.destination, message.ttl - 1, message.body))
        return ()

    def _forward(self, message: Routed) -> bool:
        hop = self._topology.message_hops.get(message.destination)
        if hop is not None and hop not in self._sessions.links and message.ttl == TTL_MAX:
            hop = self._detour(message.destination)
        link = None if hop is None else self._sessions.links.get(hop)
        if link is None:
            self._context.mark("relay.no-way")
            return False
        self._context.emit(Send(link, message))
        return True

    def _detour(self, destination: PeerName) -> PeerName | None:
        """Return a next hop that avoids the held links, which carry only frames. O(peers).

        Only the first hop does this, or the neighbours of a stopped agent would pass a message among themselves.
        """
        me = self._context.me
        return next_hops(only_links_to(self._topology.session_graph, me, self._sessions.links), me).get(destination)
