"""Replicates state between hosts: each host sends its neighbours the facts (numbered records) that they lack.

A host announces a new fact by its sequence number (`Have`). A neighbour that lacks the fact requests it (`Need`) and
receives it (`Deltas`), so each fact is sent to each host once. A host announces its own facts only once they are on
disk. Each end of a link delays its announcement by a short random time, and omits what the other end has announced
meanwhile, so a fact costs about one announcement per link. Announcements may be lost, so a host also compares a
digest of all its facts with one neighbour about every ten seconds (anti-entropy).

While many hosts are being added, every host writes facts about its new links. Two rules limit that traffic:
- In a full mesh of more than `TINY_MAX` hosts, the writer of a fact sends it to its neighbours without an announcement.
  A recipient announces the fact at once only to hosts that have no link to the writer. The recipient announces it to
  the other hosts some seconds later, in case a link has failed.
- Facts that only add or withdraw a link are announced with a growing delay (`core.mesh.routing.topology_throttle`). All
  other facts are announced promptly.

Gossip also reports two conditions to other components:
- `has_caught_up`: this host holds every fact that one neighbour held when the connection to that neighbour came up.
- `rolled_back_to`: other hosts hold facts that this host wrote but no longer has. This host's disk has lost commits, so
  the host must start a new sequence of facts (`core.membership.incarnations`).

Source: Scuttlebutt (van Renesse et al., 2008), push-pull by version; Dynamo's anti-entropy.
"""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence

from core.component import Component
from core.context import Context
from core.effects import Send
from core.events import Persisted, ProtocolViolated
from core.facts.keys import link_key, peer_key, read_link_key
from core.facts.types import NAMES, LinkRecord, PeerRecord, parse, put
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.log_level import LogLevel
from core.mesh.connections.dialler import Dialler
from core.mesh.connections.session import Closed
from core.mesh.connections.sessions import Sessions
from core.mesh.gossip.gossip_requests import REQUEST_TIMEOUT_MS, PendingRequests
from core.mesh.routing.stalled_neighbours import is_silent
from core.mesh.routing.topology import Topology, reports_failure
from core.mesh.routing.topology_throttle import Throttle
from core.mesh.transports.own_links import TINY_MAX
from core.ordered_set import OrderedSet
from core.protocol.messages import Buckets, Deltas, Digest, Have, Message, Need
from core.protocol.wire import HEADS_MAX
from core.types import LinkId, PeerName
from crdt.digest import bucket_of
from crdt.fact import SEQ_MAX, Delta, Origin, size_of
from crdt.store import Corrupt, Equivocation, Gap, Joined, JoinResult
from crdt.stream import Stream

ANNOUNCE = "mesh/announce"
RELAY = "mesh/late-relay"
ROUND = "mesh/digest"
ASK = "mesh/ask"
FIRST_MS = (5, 25)
"""The bounds of the random delay of the first announcement after a pause. It exceeds a LAN round trip, so that a
neighbour's announcement of the same facts can arrive first, and is too short for users to notice."""
ANNOUNCE_MS = 30
"""Changes come in bursts. Between two announcements they are collected for this long, plus or minus half of it."""
ANNOUNCE_PEERS = 10
"""The time above grows by one millisecond per this many origins, because a larger network has larger bursts."""
BURST_MS_PER_ORIGIN, BURST_MS_MAX = 3, 700
"""In a sparse graph it also grows with the last announcement. When all hosts write at once, each message then carries
several changes of each."""
RELAY_MS = (2_000, 4_000)
"""In a full mesh, facts are announced after this time to hosts that should have got them from their origin."""
ROUND_MS = 10_000
ROUND_JITTER_MS = 2_500
"""Plus or minus, so that the hosts of a cluster do not all compare at the same moment."""
DELTAS_SIZE_MAX = 1024 * 1024
"""Bytes of facts in one message. With all length fields it fits into a frame of 2 MiB."""
FACT_OVERHEAD = 24
"""An upper limit for the bytes that a frame needs per fact besides the fact itself."""
ALARMS_MAX = 64
"""The maximum number of alarms in the status."""


class Gossip(Component):
    """The exchange of facts with all neighbours."""

    timers = (ANNOUNCE, RELAY, ROUND, ASK)

    def __init__(self, context: Context, sessions: Sessions, dialler: Dialler, topology: Topology) -> None:
        self._context = context
        self._sessions = sessions
        self._dialler = dialler
        self._topology = topology
        self._neighbours: dict[LinkId, PeerName] = {}
        self._to_announce: dict[Origin, dict[LinkId, int]] = {}
        self._to_relay: dict[Origin, dict[LinkId, int]] = {}
        self._uninformed: OrderedSet[LinkId] = OrderedSet()
        """The connections that have missed announcements, because they are not links."""
        self._announce_due_ms: int | None = None
        self._is_announcement_urgent = False
        self._throttle = Throttle()
        self._own_announced = (context.facts.me, context.store.seq(context.facts.me))
        self._announced_count = 0
        self._pending = PendingRequests()
        self._own_links: Mapping[PeerName, LinkRecord] = {}
        self._is_retry_armed = False
        self._comparing: dict[LinkId, tuple[int, ...]] = {}
        """The buckets of the neighbours whose heads are about to arrive."""
        self._to_catch_up: dict[LinkId, dict[Origin, int]] = {}
        self._alarms: OrderedSet[str] = OrderedSet()
        self.has_caught_up = False
        """Whether this host has everything that one neighbour had when their session came up."""
        self.rolled_back_to: int | None = None
        """The incarnation of this host of which others hold more than it does; None if there is none."""
        self.discarded: list[Stream] = []
        """The streams that the current event has replaced or superseded; `core.membership.incarnations` takes them."""

    def problems(self) -> tuple[ReportedProblem, ...]:
        """Return alarms about received messages that no correct peer could have sent."""
        return tuple(alarm(Problem.INVALID_FACTS, text) for text in self._alarms)

    def started(self) -> None:
        """Start to compare digests regularly, and drop the purged streams that the journal still has."""
        self._context.drop_purged(origin.peer for origin in self._context.store.origins())
        self._compare_with_own_entry()
        self._arm_round()

    def session_up(self, link: LinkId, peer: PeerName) -> None:
        """Compare stores with a new neighbour."""
        self._neighbours[link] = peer
        self._context.emit(Send(link, Digest(self._context.store.digest.root)))

    def session_down(self, link: LinkId, _closed: Closed) -> None:
        """Remove a neighbour, and redirect its outstanding requests to others."""
        self._neighbours.pop(link, None)
        self._uninformed.discard(link)
        self._comparing.pop(link, None)
        self._to_catch_up.pop(link, None)
        lost = self._pending.lost(link, self._context.at.mono_ms)
        if lost:
            self._context.mark("gossip.asked-neighbour-lost")
            if not self._request_from_others(lost):
                self._compare()

    def persisted(self, _event: Persisted) -> None:
        """Announce our own facts that are on disk now to all neighbours."""
        saved = self._context.saved
        if saved is not None:
            self._schedule_announcement(saved, {})

    def facts_changed(self) -> None:
        """Inform new links, and stop waiting for responses over one that has just failed, if only in one direction."""
        self._inform_new_links()
        own_links = self._sessions.own_links.all()
        if own_links is self._own_links:
            return
        self._own_links = own_links
        silent = frozenset(link for link, peer in self._neighbours.items() if is_silent(own_links.get(peer)))
        self._pending.unreliable = silent
        if silent:
            self._request_from_others(self._pending.overdue(self._context.at.mono_ms))

    def new_incarnation(self) -> None:
        """Compare again with all neighbours, because this host has begun a new incarnation."""
        self.rolled_back_to = None
        self.has_caught_up = False
        self._context.drop_purged((self._context.me,))
        # Comparisons so far left out the incarnation that has just ended.
        self._to_catch_up.clear()
        self._comparing.clear()
        # A digest would tell only the neighbour whether it has caught up.
        for link in self._neighbours:
            self._context.emit(Send(link, Buckets(self._context.store.digest.buckets, True)))

    def timer(self, name: str) -> None:
        if name == ANNOUNCE:
            self._announce_due_ms = None
            self._send_announcements()
        elif name == RELAY:
            to_relay, self._to_relay = self._to_relay, {}
            self._announce(to_relay, dict.fromkeys(to_relay, ()))
        elif name == ROUND:
            self._arm_round()
            self._compare()
        elif name == ASK:
            self._is_retry_armed = False
            late = self._pending.overdue(self._context.at.mono_ms)
            if late:
                self._context.mark("gossip.asked-again")
            self._request_from_others(late)
            self._arm_retry()

    def received(self, link: LinkId, message: Message) -> None:
        """Handle a message. A peer that violates the protocol is disconnected."""
        fault = self._handle(link, message)
        if fault is not None:
            self._sessions.protocol_violated(ProtocolViolated(link, fault))

    def _handle(self, link: LinkId, message: Message) -> str | None:
        """Handle a message; return the protocol violation, if any."""
        match message:
            case Digest(root):
                if root == self._context.store.digest.root:
                    self._caught_up()
                else:
                    buckets = Buckets(self._context.store.digest.buckets, True)
                    self._context.emit(Send(link, buckets))
            case Buckets(buckets, answer_wanted):
                self._send_differing(link, buckets, answer_wanted=answer_wanted)
                if not answer_wanted:
                    # This is the response to this host's buckets. A `Have` with everything that this host lacks follows
                    # at once.
                    self._comparing[link] = buckets
            case Have(heads):
                self._heads_received(link, heads)
            case Need(known):
                self._send_missing(link, known)
            case Deltas(deltas):
                return self._join(link, deltas)
            case _:
                return f"unexpected {type(message).__name__}"
        return None

    def _compare(self) -> None:
        """Send the digest to a random neighbour."""
        links = sorted(self._sessions.links.values())
        if links:
            link = self._context.entropy.choice(links)
            self._context.emit(Send(link, Digest(self._context.store.digest.root)))

    def _arm_round(self) -> None:
        jitter_ms = self._context.entropy.randint(-ROUND_JITTER_MS, ROUND_JITTER_MS)
        self._context.timer(ROUND, ROUND_MS + jitter_ms)

    def _send_differing(self, link: LinkId, buckets: tuple[int, ...], *, answer_wanted: bool) -> None:
        store = self._context.store
        differing = dict.fromkeys(store.digest.differing(buckets))
        heads = [(origin, store.seq(origin)) for origin in store.origins() if bucket_of(origin) in differing]
        if answer_wanted:
            self._context.emit(Send(link, Buckets(store.digest.buckets, False)))
        self._send_heads(link, Have, heads)

    def _send_heads(self, link: LinkId, kind: type[Have | Need], heads: Sequence[tuple[Origin, int]]) -> None:
        """Send a list of streams, even an empty one, in as many messages as it takes."""
        for start in range(0, len(heads) or 1, HEADS_MAX):
            self._context.emit(Send(link, kind(tuple(heads[start : start + HEADS_MAX]))))

    def _schedule_announcement(self, delta: Delta, known: dict[LinkId, int]) -> None:
        """Announce new facts soon. `known` has the neighbours that know their origin, and up to which number."""
        context, origin = self._context, delta.origin
        if self._is_dense and self._served_by(origin).issuperset(self._neighbours.values()):
            self._relay_later(origin, known)
            return
        self._to_announce.setdefault(origin, {}).update(known)
        is_armed = self._announce_due_ms is not None
        if not self._neighbours or (is_armed and self._is_announcement_urgent):
            return
        # Only discovery makes many hosts write link facts for one join.
        backs_off = context.config.discovery and context.store.count > TINY_MAX
        self._is_announcement_urgent = not (backs_off and _is_routine(delta))
        if is_armed and not self._is_announcement_urgent:
            return
        due_ms = context.at.mono_ms + self._announce_in_ms()
        if self._announce_due_ms is None or due_ms < self._announce_due_ms:
            self._announce_due_ms = due_ms
            context.timer(ANNOUNCE, due_ms - context.at.mono_ms)

    def _relay_later(self, origin: Origin, known: dict[LinkId, int]) -> None:
        if not self._to_relay:
            self._context.timer(RELAY, self._context.entropy.randint(*RELAY_MS))
        self._to_relay.setdefault(origin, {}).update(known)

    def _send_announcements(self) -> None:
        """Announce to each neighbour what it does not know yet, as far as this host can tell."""
        context, me = self._context, self._context.facts.me
        to_announce, self._to_announce = self._to_announce, {}
        self._announced_count = len(to_announce)
        self._throttle.ran(context.at.mono_ms, hold_min_ms=self._gap_ms(), peers=context.store.count)
        if me in to_announce:
            (origin, announced), self._own_announced = self._own_announced, (me, context.store.seq(me))
            if self._is_dense and origin == me and announced:
                del to_announce[me]
                for link in self._neighbours:
                    self._send_missing(link, ((me, announced),))
        served = {origin: self._served_by(origin) for origin in to_announce}
        for origin in filter(served.__getitem__, served):
            self._relay_later(origin, to_announce[origin])
        self._announce(to_announce, served)

    def _announce(self, news: dict[Origin, dict[LinkId, int]], served: Mapping[Origin, Container[PeerName]]) -> None:
        """Announce origins to the neighbours that are not known to have their facts, except for those `served`."""
        heads = [(origin, self._context.store.seq(origin)) for origin in news]
        for link, peer in self._neighbours.items():
            unknown = tuple(
                (origin, seq) for origin, seq in heads if news[origin].get(link, 0) < seq and peer not in served[origin]
            )
            # Facts are gossiped over links only, so their cost does not grow with the number of direct paths.
            if unknown and self._is_link(peer):
                self._send_heads(link, Have, unknown)
            elif unknown:
                self._uninformed.add(link)

    def _inform_new_links(self) -> None:
        """Compare stores over each direct path that has become a link, because it may be the only one."""
        for link in [link for link in self._uninformed if self._is_link(self._neighbours[link])]:
            self._uninformed.remove(link)
            self._context.emit(Send(link, Digest(self._context.store.digest.root)))

    @property
    def _is_dense(self) -> bool:
        """Whether this host is part of a full mesh that is not tiny."""
        is_full_mesh = self._context.config.discovery and not self._sessions.own_links.is_sparse
        return is_full_mesh and len(self._neighbours) >= TINY_MAX

    def _served_by(self, origin: Origin) -> frozenset[PeerName]:
        """Return the peers that get an origin's facts without this host: in a full mesh, those linked to it."""
        peer = PeerName(origin.peer)
        facts, graph = self._context.facts, self._topology.graph
        if not self._is_dense or peer == self._context.me:
            return frozenset()
        # The graph may be older than the facts. A new link serves its end at once, and a link failure must be announced
        # around that link at once.
        linked = frozenset(graph.neighbours(peer) if peer in graph.indices else ())
        served = [peer]
        for key, record in facts.of(peer, LinkRecord):
            end = read_link_key(key)
            back = None if end in linked else facts.get(end, link_key(peer), LinkRecord)
            if not reports_failure(record) and (back is None or not reports_failure(back)):
                served.append(end)
        return frozenset(served)

    def _is_link(self, peer: PeerName) -> bool:
        session = self._sessions.session(peer)
        return session is not None and session.is_link

    def _announce_in_ms(self) -> int:
        """Return how long to batch changes: briefly after a pause, and longer during a burst."""
        entropy, last_ms = self._context.entropy, self._throttle.last_ms
        first_ms = entropy.randint(*FIRST_MS)
        if last_ms is None:
            return first_ms
        gap_ms = self._gap_ms() if self._is_announcement_urgent else self._throttle.hold_ms
        return max(first_ms, last_ms + entropy.randint(gap_ms // 2, gap_ms * 3 // 2) - self._context.at.mono_ms)

    def _gap_ms(self) -> int:
        """Return the average time between two urgent announcements."""
        gap_ms = ANNOUNCE_MS + self._context.store.count // ANNOUNCE_PEERS
        if self._sessions.own_links.is_sparse:
            gap_ms += min(BURST_MS_PER_ORIGIN * self._announced_count, BURST_MS_MAX)
        return gap_ms

    def _heads_received(self, link: LinkId, heads: tuple[tuple[Origin, int], ...]) -> None:
        """Request the facts that this host lacks, and record what the neighbour has."""
        now, me = self._context.at.mono_ms, self._context.me
        store, to_announce, to_relay = self._context.store, self._to_announce, self._to_relay
        if link in self._comparing:
            self._overtake_fork(self._comparing.pop(link), heads)
            if not self.has_caught_up:
                self._to_catch_up[link] = {}
        to_catch_up = self._to_catch_up.get(link)
        needs = []
        for origin, seq in heads:
            known = store.seq(origin)
            if seq <= known:
                if origin in to_announce:
                    to_announce[origin][link] = seq
                if origin in to_relay:
                    to_relay[origin][link] = seq
                continue
            if origin.peer == me and self._is_own_stream(origin, seq):
                continue
            if not self._context.accepts(origin, seq):
                self._context.mark("gossip.previous-incarnation-offered")
                continue
            if to_catch_up is not None:
                to_catch_up[origin] = max(seq, to_catch_up.get(origin, 0))
            if self._pending.offered(origin, seq, link, now):
                needs.append((origin, known))
        self._request(link, needs)
        self._check_caught_up(link)

    def _overtake_fork(self, buckets: tuple[int, ...], heads: tuple[tuple[Origin, int], ...]) -> None:
        """Write one more fact if a neighbour may hold another stream of this host that is just as long.

        A restored host that has run alone can reach exactly the number at which its peers' copy ends, so that nobody
        requests anything. The next fact does not fit that copy's fingerprint, and the neighbour then replaces it.
        """
        context, store, bucket = self._context, self._context.store, bucket_of(self._context.facts.me)
        if bucket not in store.digest.differing(buckets):
            return
        theirs = {origin: seq for origin, seq in heads if bucket_of(origin) == bucket}
        ours = {origin: store.seq(origin) for origin in store.origins() if bucket_of(origin) == bucket}
        record = context.facts.get(context.me, peer_key(), PeerRecord)
        if theirs == ours and context.facts.me in ours and record is not None:
            context.write(put(peer_key(), record))

    def _request(self, link: LinkId, needs: list[tuple[Origin, int]]) -> None:
        if needs:
            self._send_heads(link, Need, needs)
            self._arm_retry()

    def _request_from_others(self, retries: Iterable[tuple[Origin, LinkId | None]]) -> bool:
        """Request origins from other neighbours; return whether each origin had one."""
        needs: dict[LinkId, list[tuple[Origin, int]]] = {}
        is_complete = True
        for origin, link in retries:
            if link is None:
                is_complete = False
                continue
            needs.setdefault(link, []).append((origin, self._context.store.seq(origin)))
        for link, known in needs.items():
            self._request(link, known)
        return is_complete

    def _arm_retry(self) -> None:
        if self._pending and not self._is_retry_armed:
            self._is_retry_armed = True
            self._context.timer(ASK, REQUEST_TIMEOUT_MS)

    def _send_missing(self, link: LinkId, known: tuple[tuple[Origin, int], ...]) -> None:
        """Send the facts that a neighbour lacks, in as few messages as frames allow."""
        deltas, size_max = [], 0
        for origin, seq in known:
            stream = self._context.store.stream(origin)
            if stream is not None and stream.head.seq > seq:
                deltas.append(stream.delta(seq))
                size_max += stream.size + stream.count * FACT_OVERHEAD
                if origin in self._to_announce:
                    self._to_announce[origin][link] = stream.head.seq
        if not deltas:
            return
        # Usually even the whole streams would fit into one message, so the facts need not be measured.
        batches = (tuple(deltas),) if size_max <= DELTAS_SIZE_MAX else _batches(deltas)
        for batch in batches:
            self._context.emit(Send(link, Deltas(batch)))

    def _join(self, link: LinkId, deltas: tuple[Delta, ...]) -> str | None:
        needs: list[tuple[Origin, int]] = []
        retries: list[tuple[Origin, LinkId | None]] = []
        now, me = self._context.at.mono_ms, self._context.me
        for delta in deltas:
            origin = delta.origin
            offers, next_link = self._pending.answered(origin, delta.head.seq, link, now)
            if next_link is not None:
                retries.append((origin, next_link))
            if origin.peer == me and self._is_own_stream(origin, delta.head.seq):
                continue
            result = self._learn(delta)
            match result:
                case Joined(_, _, removed):
                    if removed:
                        self._context.mark("gossip.stream-replaced")
                    offers[link] = delta.head.seq
                    self._schedule_announcement(delta, offers)
                    self._dialler.peer_facts_arrived(PeerName(origin.peer))
                case Gap(_, known):
                    self._context.mark("gossip.gap")
                    needs.append((origin, known))
                case Equivocation(_, seq):
                    self._context.mark("gossip.equivocation")
                    self._alarm(
                        f"{origin.peer} published two different facts with sequence number {seq}: two hosts may be "
                        "using this peer name"
                    )
                case Corrupt(_, why):
                    if delta.since == 0:
                        return f"stream of {origin.peer}: {why}"
                    # The copy here may be the wrong one, so request the whole stream.
                    self._context.mark("gossip.corrupt-replaced")
                    needs.append((origin, 0))
        self._compare_with_own_entry()
        self._request(link, needs)
        self._request_from_others(retries)
        self._check_caught_up(link)
        return None

    def _learn(self, delta: Delta) -> JoinResult:
        store = self._context.store
        origins = store.incarnations(delta.origin.peer)
        before = [store.stream(origin) for origin in origins if origin != delta.origin or not delta.since]
        result = self._context.learn(delta)
        self.discarded += (old for old in before if old is not None and store.stream(old.origin) is not old)
        return result

    def _check_caught_up(self, link: LinkId) -> None:
        to_catch_up = self._to_catch_up.get(link)
        if to_catch_up is None:
            return
        for origin in tuple(to_catch_up):
            seq = to_catch_up[origin]
            if self._context.store.seq(origin) >= seq or not self._context.accepts(origin, seq):
                del to_catch_up[origin]
        if not to_catch_up:
            self._caught_up()

    def _caught_up(self) -> None:
        self.has_caught_up = True
        self._to_catch_up.clear()

    def _compare_with_own_entry(self) -> None:
        """Detect a rollback of a host that was purged. No neighbour has its stream, but the list has its position."""
        if (entry := self._context.purged.get(self._context.me)) is not None:
            self._is_own_stream(Origin(self._context.me, entry[0]), entry[1])

    def _is_own_stream(self, origin: Origin, seq: int) -> bool:
        """Return whether a stream is this host's own, and record if others hold more of it."""
        me = self._context.facts.me
        if origin.peer != me.peer or origin.incarnation < me.incarnation:
            return False
        head = self._context.store.head(me)
        is_ahead = origin != me or seq > (0 if head is None else head.seq)
        if is_ahead and origin.incarnation >= SEQ_MAX:
            # There is no later incarnation in which this host could continue.
            self._alarm(f"ignoring forged facts for this host ({me.peer}) with the highest possible incarnation number")
        elif is_ahead:
            self._context.mark("gossip.own-stream-ahead")
            self.rolled_back_to = max(origin.incarnation, self.rolled_back_to or 0)
        return True

    def _alarm(self, text: str) -> None:
        if text not in self._alarms and len(self._alarms) < ALARMS_MAX:
            self._alarms.add(text)
            self._context.log(LogLevel.ERROR, text)


def _is_routine(delta: Delta) -> bool:
    """Return whether a delta only adds or withdraws links, so that no traffic waits for it."""
    if any(fact.kind != NAMES[LinkRecord] for fact in delta.facts):
        return False
    records = (parse(fact.kind, fact.body) for fact in delta.facts if fact.body is not None)
    return not any(isinstance(record, LinkRecord) and reports_failure(record) for record in records)


def _batches(deltas: list[Delta]) -> Iterator[tuple[Delta, ...]]:
    """Yield deltas in order, as many together as `DELTAS_SIZE_MAX` allows. A single delta always fits into a frame."""
    batch: list[Delta] = []
    batch_size = 0
    for delta in deltas:
        size = sum([size_of(fact) + FACT_OVERHEAD for fact in delta.facts])
        if batch and batch_size + size > DELTAS_SIZE_MAX:
            yield tuple(batch)
            batch, batch_size = [], 0
        batch.append(delta)
        batch_size += size
    if batch:
        yield tuple(batch)
