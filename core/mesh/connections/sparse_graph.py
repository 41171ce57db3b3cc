"""Decides which hosts this host connects to when the network is too large for a full mesh.

Each host connects to a few neighbours (`core.mesh.connections.neighbour_choice`) and publishes those connections as
links, over which all hosts route. It also opens unpublished connections to the hosts to which its containers keep
sending traffic (`core.mesh.connections.direct_paths`). A connection that neither end needs is closed. Unreachable hosts
are dialled by a changing sample of the others, so a partition heals as long as any pair of hosts can connect across it.

Hosts are placed on six hash circles according to their peer names. Each host links to its predecessor and successor on
every circle, and skips a host that does not respond for 10 seconds. The kernels forward packets along these links, in
about four hops or fewer at 1,000 hosts.

Hosts close the links that neither end selected, but never partition the network, even if a single pair of hosts
connects two sites.

A host changes its links at most every 4 seconds, because each change is sent to every host.
"""

from collections.abc import Iterable
from itertools import islice

from core.component import Component
from core.context import Context
from core.effects import Send
from core.events import PeerTrafficSeen
from core.mesh.connections.dialler import Dialler
from core.mesh.connections.direct_paths import DirectPaths
from core.mesh.connections.neighbour_choice import has_detour, walks
from core.mesh.connections.session import Closed, Session, SessionState, limit_of
from core.mesh.connections.sessions import Sessions
from core.mesh.routing.short_ids import ShortIds
from core.mesh.routing.topology import Topology
from core.ordered_set import OrderedSet
from core.protocol.messages import LINK, NOTHING, PATH, Heartbeat
from core.types import LinkId, PeerName

TIMER = "mesh/sparse"
REVIEW_MS = 1_000
WRITE_MS = 4_000
"""The minimum interval between changes of this host's links, unless a change makes a peer reachable."""
SKIP_AFTER_MS = 10_000
"""A chosen peer without a session for this long is skipped, and the next one on the circle is dialled as well. A
restart takes less time."""
PASSED_MAX = 8
"""Peers that are tried in one direction of a circle."""
UNNEEDED_MS = 5_000
"""Frames still pass long after that, as on any held link."""
PENDING_MS = 2_000
"""A link without a working transport is published after this time, so that it at least carries messages."""
CUT_OFF_MS = 5_000
"""A peer is dialled for being unreachable only after this time. A joining peer is briefly unreachable, too."""
FORMER_MAX = 24
"""The maximum number of former neighbours that a host remembers."""
CONCURRENT_DIALLERS = 12
"""The average number of hosts that dial an unreachable peer at a time."""
TURN_MS, TURN_MAX = 15_000, 4
"""How long a host dials one random sample of the unreachable peers, and the maximum size of that sample."""


class SparseGraph(Component):
    """This host's part of the graph.

    Each end announces what it needs a connection for (`Heartbeat.need`). If the two ends differ, the need that comes
    first in this list applies:

    1. `LINK`: the connection is published. A host needs a link if `neighbour_choice` chose the peer, if there is no
       other route to the peer, or if the host has too few links.
    2. `PATH`: the connection is private, so it carries traffic only between its two ends. A host needs a path if its
       containers send frames to the peer.
    3. `NOTHING`: the connection is private, and is closed after `UNNEEDED_MS`.

    A neighbour that sends no announcement is assumed to need `LINK`. Hosts without
    discovery, and all hosts of a small network, also need `LINK` for every connection.

    An unreachable peer is dialled by its neighbours on the hash rings of `neighbour_choice`, by the hosts that had
    links to it, and by a random sample of the other hosts.
    """

    timers = (TIMER,)

    def __init__(
        self, context: Context, sessions: Sessions, dialler: Dialler, topology: Topology, short_ids: ShortIds
    ) -> None:
        self._context = context
        self._sessions = sessions
        self._links = sessions.own_links
        self._dialler = dialler
        self._topology = topology
        self._short_ids = short_ids
        self._direct_paths = DirectPaths(context)
        self._circles = context.config.circles
        self._candidates: list[tuple[PeerName, ...]] = []
        """The next reachable peers, for each circle and direction."""
        self._framed: frozenset[PeerName] = frozenset()
        """The peers that frames reach."""
        self._cut_off_since_ms: dict[PeerName, int] = {}
        self._missed: OrderedSet[PeerName] = OrderedSet()
        """The unreachable peers that are neighbours on the circles, or former neighbours."""
        self._former: OrderedSet[PeerName] = OrderedSet()
        self._turn: list[PeerName] = []
        self._next_turn_ms = 0
        self._detours: dict[PeerName, bool] = {}
        self._dialled_since_ms: dict[PeerName, int] = {}
        self._chosen: OrderedSet[PeerName] = OrderedSet()
        self._paths: OrderedSet[PeerName] = OrderedSet()
        self._has_enough = False
        self._spare: list[PeerName] = []
        """Peers whose links neither end needs."""
        self._next_write_ms = 0
        self._private_version = 0

    def graph_changed(self) -> None:
        """Handle a change of the topology."""
        config, graph = self._context.config, self._topology.session_graph
        linked = [peer for peer, links in zip(graph.names, graph.adjacency, strict=True) if links]
        limit = limit_of(config)
        # Otherwise the first hosts would exhaust each other's connection limits, and lock out later hosts.
        full_mesh_max = min(config.full_mesh_max, limit) if limit > 2 * self._circles else config.full_mesh_max
        self._links.is_sparse = config.discovery and len(linked) > full_mesh_max
        if self._links.is_sparse:
            self._read_graph(linked, full_mesh_max)
            self._review(is_graph_new=True)
            return
        for peer in self._sessions.links:
            self._announce_need(peer)
        self._publish_all()
        self._dialler.select(None, frozenset())

    def facts_changed(self) -> None:
        """Publish new links whose first transport has come up."""
        if self._links.private_version != self._private_version:
            if self._links.is_sparse:
                self._write_links()
            else:
                self._publish_all()
            self._private_version = self._links.private_version

    def timer(self, _name: str) -> None:
        if self._links.is_sparse:
            self._review(is_graph_new=False)
        else:
            self._publish_all()

    def traffic_seen(self, event: PeerTrafficSeen) -> None:
        """Record the peers to which this host has sent frames."""
        numbers = dict.fromkeys(event.short_ids)
        self._direct_paths.traffic_seen(
            peer for peer, number in self._short_ids.of_peers().items() if number in numbers
        )

    def session_up(self, _link: LinkId, peer: PeerName) -> None:
        """Announce what the connection is needed for. This must be the first message after Hello."""
        self._announce_need(peer)
        if not self._links.is_sparse:
            self._publish_all()

    def session_down(self, _link: LinkId, closed: Closed) -> None:
        """Hold no link that was about to be withdrawn."""
        if closed.peer is not None and closed.peer in self._spare and self._links.is_sparse:
            self._links.withdraw(closed.peer)

    def _publish_all(self) -> None:
        """Publish the links of a full mesh, and check again later if some are not ready."""
        for peer in filter(self._sessions.links.__contains__, self._links.private()):
            if self._is_ready(peer):
                self._links.publish(peer)
            else:
                self._context.timer(TIMER, PENDING_MS // 4)

    def _is_ready(self, peer: PeerName) -> bool:
        """Return whether the private link to a neighbour may be published."""
        record = self._links.get(peer)
        assert record is not None, "every neighbour has a record"
        return record.established or self._context.at.mono_ms - self._session(peer).since_ms >= PENDING_MS

    def _read_graph(self, linked: list[PeerName], full_mesh_max: int) -> None:
        topology, me = self._topology, self._context.me
        reached, graph = topology.reached, topology.graph
        self._framed = reached if graph is topology.session_graph else graph.reachable(me)
        around = list(walks(graph, me, self._circles))
        if len(reached) <= full_mesh_max:
            self._candidates = [(peer,) for peer in sorted(reached) if peer != me]
        else:
            self._candidates = [tuple(islice(filter(reached.__contains__, walk), PASSED_MAX)) for walk in around]
        now_ms, before = self._context.at.mono_ms, self._cut_off_since_ms
        cut_off = {peer: before.get(peer, now_ms) for peer in linked if peer not in self._framed}
        self._cut_off_since_ms = cut_off
        self._missed = OrderedSet(peer for peer in (*(walk[0] for walk in around), *self._former) if peer in cut_off)
        self._turn = [peer for peer in self._turn if peer in cut_off]
        self._detours = {}

    def _review(self, *, is_graph_new: bool) -> None:
        """Choose the neighbours, update the needs of all sessions, and notify the dialler."""
        now_ms, published = self._context.at.mono_ms, self._links.published()
        self._context.timer(TIMER, REVIEW_MS)
        self._chosen = OrderedSet()
        for candidates in self._candidates:
            for peer in candidates:
                self._chosen.add(peer)
                if not self._has_failed(peer):
                    break
        established_count = sum(peer in published and published[peer].established for peer in self._chosen)
        self._has_enough = established_count >= max(1, min(self._circles, len(self._chosen)))
        room = max(0, limit_of(self._context.config) - len(published) - 2 * self._circles)
        for peer in filter(self._has_failed, self._paths):
            self._direct_paths.give_up(peer)
        self._paths = OrderedSet(self._direct_paths.wanted(room))
        self._dialled_since_ms = {
            peer: self._dialled_since_ms.get(peer, now_ms)
            for peer in (*self._chosen, *self._paths)
            if (session := self._sessions.session(peer)) is None or now_ms - session.since_ms < UNNEEDED_MS
        }
        for peer in self._sessions.links:
            self._announce_need(peer)
        self._write_links()
        self._close_surplus(room)
        self._record_former(published)
        held = (peer for peer in published if peer not in self._sessions.links)
        lost = {peer: None for peer, since_ms in self._cut_off_since_ms.items() if now_ms - since_ms >= CUT_OFF_MS}
        missed = filter(lost.__contains__, self._missed)
        wanted = dict.fromkeys((*self._chosen, *held, *missed, *self._in_turn(list(lost)), *self._paths))
        served = self._topology.reached if self._has_enough else frozenset()
        if is_graph_new or not self._dialler.has_selected(wanted, served):
            self._dialler.select(wanted, served)

    def _has_failed(self, peer: PeerName) -> bool:
        now_ms = self._context.at.mono_ms
        return peer not in self._sessions.links and now_ms - self._dialled_since_ms.get(peer, now_ms) >= SKIP_AFTER_MS

    def _record_former(self, published: Iterable[PeerName]) -> None:
        """Remember the latest neighbours, because this host may be the only one that can connect to them."""
        latest = dict.fromkeys((*published, *self._missed, *self._former))
        self._former = OrderedSet(islice(latest, FORMER_MAX))

    def _in_turn(self, cut_off: list[PeerName]) -> list[PeerName]:
        """Return a sample of the unreachable peers, sized so that about a dozen hosts dial each."""
        context = self._context
        if cut_off and context.at.mono_ms >= self._next_turn_ms:
            self._next_turn_ms = context.at.mono_ms + TURN_MS
            share = int(CONCURRENT_DIALLERS * len(cut_off) / len(self._framed) + context.entropy.random())
            self._turn = context.entropy.sample(cut_off, min(share, TURN_MAX, len(cut_off)))
        return self._turn

    def _need(self, peer: PeerName) -> str:
        if not self._links.is_sparse or peer in self._chosen or peer not in self._framed or not self._has_enough:
            return LINK
        if not self._links.is_private(peer):
            if self._session(peer).own_need == LINK and self._context.at.mono_ms < self._next_write_ms:
                # The graph may change before the link can be withdrawn.
                return LINK
            if peer not in self._detours:
                self._detours[peer] = has_detour(self._topology.graph, self._context.me, peer, self._circles)
            if not self._detours[peer]:
                return LINK
        return PATH if peer in self._paths else NOTHING

    def _announce_need(self, peer: PeerName) -> None:
        session, need = self._session(peer), self._need(peer)
        if need != session.own_need:
            session.own_need = need
            self._context.emit(Send(session.link, Heartbeat(need=need)))
        if (need, session.their_need) != (NOTHING, NOTHING):
            session.needed_ms = self._context.at.mono_ms

    def _write_links(self) -> None:
        """Publish and withdraw links, all in one commit: every commit goes to every host."""
        now_ms, links = self._context.at.mono_ms, self._links
        sessions = {peer: self._session(peer) for peer in self._sessions.links}
        # Until a neighbour has sent other messages, it may still announce a lower need.
        accepted = (peer for peer, session in sessions.items() if session.state is SessionState.ACCEPTED)
        new = [peer for peer in accepted if sessions[peer].is_link and links.is_private(peer) and self._is_ready(peer)]
        self._spare = [peer for peer, session in sessions.items() if not session.is_link and not links.is_private(peer)]
        is_urgent = any(peer not in self._framed for peer in new)
        if is_urgent or ((new or self._spare) and now_ms >= self._next_write_ms):
            self._next_write_ms = now_ms + WRITE_MS
            for peer in new:
                links.publish(peer)
            for peer in self._spare:
                links.withdraw(peer)

    def _close_surplus(self, room: int) -> None:
        """Close what neither end needs, and the newest direct paths if they leave no room for links."""
        private = [self._session(peer) for peer in self._sessions.links if self._links.is_private(peer)]
        for number, session in enumerate(private):
            if self._context.at.mono_ms - session.needed_ms >= UNNEEDED_MS:
                self._sessions.close(session, "neither end needs this connection")
            elif number >= room and not session.is_link:
                self._sessions.close(session, "no room for another direct path: raise --conn-limit")

    def _session(self, peer: PeerName) -> Session:
        session = self._sessions.session(peer)
        assert session is not None, "it is a neighbour"
        return session
