"""Dials particular members at addresses that `dialler` does not have, and that may belong to other machines.

`dialler` knows the operator's targets, and the addresses at which other hosts see a peer. This module adds two kinds:

- **Remembered addresses** (`remembered_addresses`), so that members find each other again without a third host. While
  the member is unreachable, the interval between dials doubles up to the cap that `dialler` has for lost peers.
- **Addresses in a subnet of this host** (`shared_subnets`), for hosts whose traffic is relayed, such as two machines
  behind one NAT. Both hosts need a password. An unreachable member is dialled only where it has authenticated before,
  and then without backoff. The link is marked (`LinkRecord.by_shared_subnet`), so that hosts elsewhere do not dial its
  addresses.

Sites reuse private ranges, and providers reuse public addresses. So these rules apply to both kinds:

- This host sends its Hello only after the expected peer has sent its own (`Sessions`). A separate network, with the
  same password or with none, therefore learns nothing, and is not merged with this one.
- An address at which anything else responds is left alone, because each handshake lets the other end test one password.
- Failures are not shown as failed connections, and share no backoff or limit with the targets of `dialler`.
- Nothing is dialled without discovery, or after `weave forget`. In a large network, a reachable member is dialled only
  if `sparse_graph` has selected it.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from core.component import Component
from core.context import Context
from core.events import DialFailed
from core.facts.keys import forgotten_key, node_key, peer_key
from core.facts.types import (
    ForgottenRecord,
    HomeRecord,
    LastAddresses,
    LinkRecord,
    NodeRecord,
    PeerRecord,
    RetiredRecord,
    UnderlayRecord,
)
from core.health.problems import Problem
from core.mesh.connections.dial_attempts import DialAttempts
from core.mesh.connections.dialler import DIALS_MAX, STABLE_MS, Dialler, reconnect_wait_ms
from core.mesh.connections.remembered_addresses import RememberedAddresses
from core.mesh.connections.session import ANY_PEER, Closed, ExpectedPeers, limit_of
from core.mesh.connections.sessions import Sessions
from core.mesh.connections.shared_subnets import are_at_different_sites, dialable_targets, is_private, shared_targets
from core.mesh.status import UnusedSubnet
from core.types import HostPort, LinkId, PeerName, host_port_of

TIMER = "mesh/subnets"
"""Recordings contain this name."""
HEAD_START_MS = 6_000
"""How long a peer's ordinary addresses are tried first, and each shared address before the next. A dial times out after
5 seconds, and a large network gives up on a peer after 10."""
WAIT_MIN_MS, WAIT_FACTOR, WAIT_MAX_MS = 15_000, 4, 3_600_000
"""The backoff on a shared subnet. It reaches its maximum after five dials."""
REMEMBERED_WAIT_MS = 2_000
"""The first delay for the address of an ordinary link. If `dialler` knows the member by a name, it is faster."""
PAUSE_MIN_MS = 4_000
"""How long such an address is left alone after the first failed handshake, which a restart or a partition may have
interrupted. This grows by `WAIT_FACTOR`. On a shared subnet, where strangers are common, it starts at an hour."""
STRANGERS_MAX = 4_096
"""The limit of addresses that are left alone. The oldest is evicted."""
STRANGERS = (
    Problem.WRONG_PASSWORD,
    Problem.PASSWORD_MISSING,
    Problem.NOT_A_PEER,
    Problem.WEAVE_NET_PEER,
    Problem.VERSION_MISMATCH,
)
"""The failures of a dial that show that something else has responded."""

Candidate = tuple[PeerName, HostPort]
"""A peer, and an address at which it may be."""


@dataclass(slots=True)
class _Backoff:
    """The dials of one candidate."""

    by_shared_subnet: bool
    last_ms: int
    """When it was last dialled, or became a candidate, on the monotonic clock."""
    delay_ms: int
    """The time from then until the next dial, before any cap and jitter."""
    jitter_percent: int = 0
    was_dialled: bool = False
    failure: Problem | None = None
    """Why the last dial got no response."""


class MemberDialler(Component):
    """Maintains the candidates and their backoff."""

    timers = (TIMER,)

    def __init__(
        self,
        context: Context,
        sessions: Sessions,
        dialler: Dialler,
        *,
        attempts: DialAttempts,
        remembered: RememberedAddresses,
    ) -> None:
        self._context = context
        self._sessions = sessions
        self._dialler = dialler
        self._attempts = attempts
        self._remembered = remembered
        self._candidates: dict[Candidate, _Backoff] = {}
        self._on_subnets: dict[PeerName, HostPort] = {}
        """Where peers have authenticated on a shared subnet."""
        self._strangers: dict[Candidate, tuple[int, int]] = {}
        """Until when each is left alone, and for how long. This outlasts the candidate, whose peer may come and go."""
        self._dialling: dict[str, ExpectedPeers] = {}
        """The dials in progress."""
        self._state: tuple[object, ...] = ()
        self._armed_ms: int | None = None

    def facts_changed(self) -> None:
        """Update the candidates, and dial those that are due. O(peers to discover) if anything relevant has changed."""
        context, sessions = self._context, self._sessions
        if not context.config.discovery:
            return
        state = (
            context.facts.version(UnderlayRecord, PeerRecord, ForgottenRecord, HomeRecord, RetiredRecord),
            context.excluded,
            context.nodes,
            context.facts.version_of_ours(LinkRecord),
            context.facts.version_of_ours(LastAddresses),
            sessions.own_links.private_version,
            sessions.terminations,
            context.network.reached,
            self._dialler.selected,
        )
        if state != self._state:
            self._state = state
            self._remembered.update()
            self._on_subnets = self._remembered.on_subnets()
            self._update_candidates()
        self._dial_due()

    def timer(self, _name: str) -> None:
        """Let `facts_changed`, which follows every timer, dial and set the next one."""
        self._armed_ms = None

    def take_expected_peers(self, target: str) -> ExpectedPeers:
        """Return the peers of which one must respond on a new outbound connection."""
        if target in self._dialling:
            return self._dialling.pop(target)
        # `reauthentication` dials the address of an existing link again.
        links = self._sessions.own_links.all() if self._context.config.dials_shared_subnets else ()
        peers = tuple(peer for peer, link in links if link.by_shared_subnet and link.address == target)
        if not peers or self._dialler.has_target(host_port_of(target)):
            return ANY_PEER
        return ExpectedPeers(peers, by_shared_subnet=True)

    def dial_failed(self, event: DialFailed) -> None:
        """Record why a dial has failed."""
        for peer in self._dialling.pop(event.target, ANY_PEER).peers:
            candidate = peer, host_port_of(event.target)
            if event.is_guess or event.code in STRANGERS:
                self._met_stranger(candidate)
            elif candidate in self._candidates:
                self._candidates[candidate].failure = event.code

    def session_up(self, _link: LinkId, peer: PeerName) -> None:
        """Record that a peer was found at an address after all."""
        session = self._sessions.session(peer)
        if session is not None and session.hello is not None:
            for port in (session.hello.port, session.remote.port):
                self._strangers.pop((peer, HostPort(session.remote.host, port)), None)

    def session_down(self, _link: LinkId, closed: Closed) -> None:
        """Leave a stranger alone, and dial a lost peer again without backoff."""
        # The lock rejects a stranger before its Hello.
        for peer in closed.expected if closed.code in (Problem.UNEXPECTED_PEER, Problem.NOT_ADMITTED) else ():
            backoff = self._candidates.get((peer, closed.remote))
            is_remembered = self._on_subnets.get(peer) == closed.remote or (backoff and not backoff.by_shared_subnet)
            if closed.code is Problem.UNEXPECTED_PEER or is_remembered:
                self._met_stranger((peer, closed.remote))
        if closed.lasted_ms >= STABLE_MS:
            self._candidates = {key: value for key, value in self._candidates.items() if key[0] != closed.peer}

    def describe(self) -> tuple[UnusedSubnet, ...]:
        """Return the peers that seem to share a subnet with this host, but are not connected over it."""
        context = self._context
        targets = {
            peer: found for peer in self._peers() if (found := shared_targets(context.facts, context.config, peer))
        }
        unused = (self._unused_subnet(peer, targets[peer]) for peer in self._not_forgotten(list(targets)))
        return tuple(filter(None, unused))

    # Candidates.

    def _peers(self) -> list[PeerName]:
        """Return the reachable peers to which this host would like to be connected."""
        context, selected = self._context, self._dialler.selected
        wanted = context.facts.peers() if selected is None else selected
        return [peer for peer in wanted if peer != context.me and peer in context.network.reached]

    def _not_forgotten(self, peers: list[PeerName]) -> Iterator[PeerName]:
        """Omit the peers that `weave forget` has named on either host, or has split off."""
        facts, me = self._context.facts, self._context.me
        separated = self._dialler.separated() if peers else frozenset()
        for peer in peers:
            ends = ((me, peer), (peer, me))
            if peer not in separated and not any(facts.get(a, forgotten_key(b), ForgottenRecord) for a, b in ends):
                yield peer

    def _update_candidates(self) -> None:
        before, self._candidates = self._candidates, {}
        now_ms, selected, reached = self._context.at.mono_ms, self._dialler.selected, self._context.network.reached
        ordinary = self._remembered.ordinary()
        wanted = [peer for peer in ordinary if selected is None or peer in selected or peer not in reached]
        for peer in self._not_forgotten([peer for peer in wanted if not self._is_deleted_node(peer)]):
            candidate = peer, ordinary[peer]
            self._candidates[candidate] = before.get(candidate) or _Backoff(False, now_ms, REMEMBERED_WAIT_MS)
            self._candidates[candidate].by_shared_subnet = False
        for candidate, delay_ms in self._subnet_candidates() if self._context.config.dials_shared_subnets else ():
            if candidate not in self._candidates:
                self._candidates[candidate] = before.get(candidate) or _Backoff(True, now_ms, delay_ms)
                self._candidates[candidate].by_shared_subnet = True

    def _subnet_candidates(self) -> Iterator[tuple[Candidate, int]]:
        """Yield the candidates on shared subnets, each with the delay of its first dial."""
        context, links = self._context, self._sessions.own_links
        targets = {peer: [target] for peer, target in self._on_subnets.items() if peer not in context.network.reached}
        targets |= {peer: dialable_targets(context.facts, context.config, peer) for peer in self._peers()}
        unlinked = [peer for peer in targets if (link := links.get(peer)) is None or link.by_shared_subnet]
        for peer in self._not_forgotten([peer for peer in unlinked if targets[peer]]):
            # A link that is being held has shown that the ordinary addresses need no head start.
            for turn, target in enumerate(targets[peer], start=links.get(peer) is None):
                yield (peer, target), turn * HEAD_START_MS

    def _is_deleted_node(self, peer: PeerName) -> bool:
        """Return whether a peer was a node of this host's Kubernetes cluster, but is no longer listed."""
        context = self._context
        if not context.nodes:
            return False
        ours, theirs = (context.facts.get(writer, node_key(), NodeRecord) for writer in (context.me, peer))
        is_in_our_cluster = ours is not None and theirs is not None and theirs.cluster == ours.cluster
        return is_in_our_cluster and theirs is not None and theirs.uid not in context.nodes

    # Dialling.

    def _dial_due(self) -> None:
        now_ms, links = self._context.at.mono_ms, self._sessions.links
        waiting = [candidate for candidate in self._candidates if candidate[0] not in links]
        if not waiting:
            return
        # A held link is still in the routes, but needs a connection as urgently as a lost peer.
        next_hops = self._context.network.next_hops
        lost = {peer: None for peer, _ in waiting if next_hops.get(peer) not in links}
        due_times_ms = []
        for candidate in waiting:
            if self._due_ms(candidate, lost) <= now_ms and str(candidate[1]) not in self._dialling:
                self._dial(candidate[1])
            if str(candidate[1]) not in self._dialling:
                due_times_ms.append(self._due_ms(candidate, lost))
        if due_times_ms and (self._armed_ms is None or min(due_times_ms) < self._armed_ms):
            self._armed_ms = min(due_times_ms)
            self._context.timer(TIMER, self._armed_ms - now_ms)

    def _due_ms(self, candidate: Candidate, lost: dict[PeerName, None]) -> int:
        """Return when to dial a candidate next. `lost` are the peers to which no connection leads."""
        (peer, target), backoff = candidate, self._candidates[candidate]
        if backoff.by_shared_subnet:
            cap_ms = WAIT_MIN_MS if self._on_subnets.get(peer) == target else WAIT_MAX_MS
        else:
            cap_ms = reconnect_wait_ms(len(lost)) if peer in lost else WAIT_MAX_MS
        due_ms = backoff.last_ms + min(backoff.delay_ms, cap_ms) * (100 + backoff.jitter_percent) // 100
        return max(due_ms, self._strangers.get(candidate, (0, 0))[0])

    def _dial(self, target: HostPort) -> None:
        """Dial an address once for all peers that may have it, unless it is in use. In both cases, back off."""
        context, sessions = self._context, self._sessions
        backoffs = {
            peer: backoff
            for (peer, address), backoff in self._candidates.items()
            if address == target and peer not in sessions.links
        }
        for backoff in backoffs.values():
            backoff.last_ms, backoff.jitter_percent = context.at.mono_ms, context.entropy.randrange(25)
            backoff.delay_ms, backoff.was_dialled = _next_delay_ms(backoff), True
        has_room = len(self._dialling) < min(DIALS_MAX, limit_of(context.config) - sessions.count())
        if has_room and not self._dialler.has_target(target) and not self._is_neighbour(target):
            by_shared_subnet = all(backoff.by_shared_subnet for backoff in backoffs.values())
            self._dialling[str(target)] = ExpectedPeers(tuple(backoffs), by_shared_subnet)
            self._attempts.dial(str(target))

    def _is_neighbour(self, target: HostPort) -> bool:
        return any(
            session.hello is not None and HostPort(session.remote.host, session.hello.port) == target
            for session in self._sessions.all()
        )

    def _met_stranger(self, candidate: Candidate) -> None:
        backoff, (_, last_pause_ms) = self._candidates.get(candidate), self._strangers.pop(candidate, (0, 0))
        pause_min_ms = WAIT_MAX_MS if backoff is None or backoff.by_shared_subnet else PAUSE_MIN_MS
        pause_ms = min(max(pause_min_ms, last_pause_ms * WAIT_FACTOR), WAIT_MAX_MS)
        until_ms = self._context.at.mono_ms + pause_ms + self._context.entropy.randrange(pause_ms // 4)
        self._strangers[candidate] = until_ms, pause_ms
        if len(self._strangers) > STRANGERS_MAX:
            del self._strangers[next(iter(self._strangers))]

    # Status.

    def _unused_subnet(self, peer: PeerName, targets: list[HostPort]) -> UnusedSubnet | None:
        facts, session = self._context.facts, self._sessions.session(peer)
        targets = [target for target in targets if (peer, target) not in self._strangers]
        record = facts.get(peer, peer_key(), PeerRecord)
        name = (record and record.nickname) or peer
        if session is not None:
            private = [] if is_private(session.remote.host) else [t for t in targets if is_private(t.host)]
            private = [target for target in private if not self._is_neighbour(target)]
            return UnusedSubnet(peer, name, private[0], connected_at=session.remote.host) if private else None
        targets = [target for target in targets if not self._is_neighbour(target)]
        is_held = self._sessions.own_links.get(peer) is not None
        if not targets or is_held or are_at_different_sites(facts, self._context.me, peer):
            return None
        backoff = self._candidates.get((peer, targets[0]))
        if backoff is None or not self._context.config.dials_shared_subnets:
            return UnusedSubnet(peer, name, targets[0])
        is_pending = backoff.failure is None and not self._dialler.has_target(targets[0])
        return None if is_pending else UnusedSubnet(peer, name, targets[0], failure=backoff.failure or Problem.UNKNOWN)


def _next_delay_ms(backoff: _Backoff) -> int:
    if not backoff.by_shared_subnet:
        return min(max(REMEMBERED_WAIT_MS, 2 * backoff.delay_ms), WAIT_MAX_MS)
    return min(WAIT_FACTOR * backoff.delay_ms, WAIT_MAX_MS) if backoff.was_dialled else WAIT_MIN_MS
