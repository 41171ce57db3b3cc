"""Connects hosts that are on the same subnet, but whose traffic is relayed, such as two machines behind one NAT.

`dialler` knows only the addresses at which other hosts see a peer. If those fail, this module tries the peer's own
addresses that lie in a subnet of this host (`shared_subnets`). Such an address may belong to an unrelated machine,
because sites reuse private ranges. So these rules apply:

- Both hosts need a password and discovery. A peer is dialled only while this host has no other link to it.
- An unreachable peer is dialled only at an address at which it has authenticated before (`subnet_peers`). Such an
  address has no backoff while nothing responds, because it may be the only path between the two hosts.
- This host sends its Hello only after the expected peer has sent its own (`Sessions`). A separate network with the same
  password therefore learns nothing, and is not merged with this one.
- An address at which anything else responds is left alone for about an hour, because each handshake lets the other end
  test one password. At other addresses that do not respond, the interval grows to an hour.
- The link is marked (`LinkRecord.by_shared_subnet`), so that hosts elsewhere do not dial its addresses.
- Failures are not shown as failed connections, and share no backoff or limit with the targets of `dialler`.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from core.component import Component
from core.context import Context
from core.effects import Dial
from core.events import DialFailed
from core.facts.keys import forgotten_key, peer_key
from core.facts.types import ForgottenRecord, HomeRecord, LinkRecord, PeerRecord, RetiredRecord, UnderlayRecord
from core.health.problems import Problem
from core.mesh.connections.dialler import DIALS_MAX, STABLE_MS, Dialler
from core.mesh.connections.session import Closed, limit_of
from core.mesh.connections.sessions import Sessions
from core.mesh.connections.shared_subnets import are_at_different_sites, dialable_targets, is_private, shared_targets
from core.mesh.connections.subnet_peers import remembered_targets, update_remembered
from core.mesh.status import UnusedSubnet
from core.types import HostPort, LinkId, PeerName, host_port_of

TIMER = "mesh/subnets"
HEAD_START_MS = 6_000
"""How long a peer's ordinary addresses are tried first, and each shared address before the next. A dial times out after
5 seconds, and a large network gives up on a peer after 10."""
WAIT_MIN_MS, WAIT_FACTOR, WAIT_MAX_MS = 15_000, 4, 3_600_000
"""The backoff. It reaches its maximum after five dials."""
STRANGERS_MAX = 4_096
"""The limit of remembered addresses at which a stranger responded. The oldest is evicted."""
NO_RESPONSE = (
    Problem.NETWORK_UNREACHABLE,
    Problem.HOST_UNREACHABLE,
    Problem.PROHIBITED,
    Problem.CONNECTION_REFUSED,
    Problem.CONNECT_TIMEOUT,
)
"""The failures that precede the handshake, and so reveal nothing about the password."""

Candidate = tuple[PeerName, HostPort]
"""A peer, and an address at which it may be."""


@dataclass(slots=True)
class _Attempts:
    """The dials of one candidate."""

    due_ms: int
    """When to dial next, on the monotonic clock."""
    wait_ms: int = WAIT_MIN_MS
    """The interval between that dial and the following one."""
    failure: Problem | None = None
    """Why the last dial got no response."""


class SubnetDialler(Component):
    """Maintains the candidates and their backoff."""

    timers = (TIMER,)

    def __init__(self, context: Context, sessions: Sessions, dialler: Dialler) -> None:
        self._context = context
        self._sessions = sessions
        self._dialler = dialler
        self._candidates: dict[Candidate, _Attempts] = {}
        self._remembered: dict[PeerName, HostPort] = {}
        """Where peers have authenticated before."""
        self._strangers: dict[Candidate, int] = {}
        """Until when each is left alone. This outlasts the candidate, whose peer may come and go."""
        self._dialling: dict[str, tuple[PeerName, ...]] = {}
        """The dials in progress, each with the peers that publish its address."""
        self._state: tuple[object, ...] = ()
        self._armed_ms: int | None = None

    def facts_changed(self) -> None:
        """Update the candidates, and dial those that are due. O(peers to discover) if anything relevant has changed."""
        context, sessions = self._context, self._sessions
        if not context.config.dials_shared_subnets:
            return
        state = (
            context.facts.version(UnderlayRecord, PeerRecord, ForgottenRecord, HomeRecord, RetiredRecord),
            context.excluded,
            context.facts.version_of_ours(LinkRecord),
            sessions.own_links.private_version,
            sessions.terminations,
            context.network.reached,
            self._dialler.selected,
        )
        if state != self._state:
            self._state = state
            update_remembered(context, sessions.own_links)
            self._remembered = remembered_targets(context)
            self._update_candidates()
        self._dial_due()

    def timer(self, _name: str) -> None:
        """Let `facts_changed`, which follows every timer, dial and set the next one."""
        self._armed_ms = None

    def take_expected_peers(self, target: str) -> tuple[PeerName, ...]:
        """Return the peers of which one must respond on a new outbound connection; empty if any may."""
        if target in self._dialling:
            return self._dialling.pop(target)
        # `reauthentication` dials the address of an existing link again.
        links = self._sessions.own_links.all() if self._context.config.dials_shared_subnets else ()
        peers = tuple(peer for peer, link in links if link.by_shared_subnet and link.address == target)
        return () if not peers or self._dialler.has_target(host_port_of(target)) else peers

    def dial_failed(self, event: DialFailed) -> None:
        """Record why a dial has failed."""
        for peer in self._dialling.pop(event.target, ()):
            candidate = peer, host_port_of(event.target)
            if event.code not in NO_RESPONSE:
                self._met_stranger(candidate)
            elif candidate in self._candidates:
                self._candidates[candidate].failure = event.code

    def session_up(self, _link: LinkId, peer: PeerName) -> None:
        """Record that a peer was found at an address after all."""
        session = self._sessions.session(peer)
        if session is not None and session.hello is not None:
            self._strangers.pop((peer, HostPort(session.remote.host, session.hello.port)), None)

    def session_down(self, _link: LinkId, closed: Closed) -> None:
        """Leave a stranger alone, and dial a lost peer again without backoff."""
        for peer in closed.expected:
            # The lock rejects a stranger before its Hello, and a remembered address has no other backoff.
            is_rejected = closed.code is Problem.NOT_ADMITTED and self._remembered.get(peer) == closed.remote
            if closed.code is Problem.UNEXPECTED_PEER or is_rejected:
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
        context, links = self._context, self._sessions.own_links
        targets = {peer: [target] for peer, target in self._remembered.items() if peer not in context.network.reached}
        targets |= {peer: dialable_targets(context.facts, context.config, peer) for peer in self._peers()}
        unlinked = [peer for peer in targets if (link := links.get(peer)) is None or link.by_shared_subnet]
        before, self._candidates = self._candidates, {}
        for peer in self._not_forgotten([peer for peer in unlinked if targets[peer]]):
            # A link that is being held has shown that the ordinary addresses need no head start.
            for turn, target in enumerate(targets[peer], start=links.get(peer) is None):
                due_ms = context.at.mono_ms + turn * HEAD_START_MS
                self._candidates[peer, target] = before.get((peer, target)) or _Attempts(due_ms)

    def _dial_due(self) -> None:
        now_ms, next_ms = self._context.at.mono_ms, None
        for (peer, target), attempts in self._candidates.items():
            if peer in self._sessions.links:
                continue
            attempts.due_ms = max(attempts.due_ms, self._strangers.get((peer, target), 0))
            if attempts.due_ms <= now_ms:
                self._dial(target)
            next_ms = attempts.due_ms if next_ms is None else min(next_ms, attempts.due_ms)
        if next_ms is not None and (self._armed_ms is None or next_ms < self._armed_ms):
            self._armed_ms = next_ms
            self._context.timer(TIMER, next_ms - now_ms)

    def _dial(self, target: HostPort) -> None:
        """Dial an address once for all peers that publish it, unless it is in use. In both cases, schedule a retry."""
        sessions = self._sessions
        peers = tuple(peer for peer, address in self._candidates if address == target and peer not in sessions.links)
        for peer in peers:
            attempts = self._candidates[peer, target]
            if self._remembered.get(peer) == target:
                attempts.wait_ms = WAIT_MIN_MS
            attempts.due_ms = self._after(attempts.wait_ms)
            attempts.wait_ms = min(attempts.wait_ms * WAIT_FACTOR, WAIT_MAX_MS)
        has_room = len(self._dialling) < min(DIALS_MAX, limit_of(self._context.config) - sessions.count())
        is_in_use = str(target) in self._dialling or self._dialler.has_target(target) or self._is_neighbour(target)
        if has_room and not is_in_use:
            self._dialling[str(target)] = peers
            self._context.emit(Dial(str(target)))

    def _is_neighbour(self, target: HostPort) -> bool:
        return any(
            session.hello is not None and HostPort(session.remote.host, session.hello.port) == target
            for session in self._sessions.all()
        )

    def _met_stranger(self, candidate: Candidate) -> None:
        self._strangers.pop(candidate, None)
        self._strangers[candidate] = self._after(WAIT_MAX_MS)
        if len(self._strangers) > STRANGERS_MAX:
            del self._strangers[next(iter(self._strangers))]

    def _after(self, wait_ms: int) -> int:
        """Return the end of a delay, with up to a quarter of jitter."""
        return self._context.at.mono_ms + wait_ms + self._context.entropy.randrange(wait_ms // 4)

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
        attempts = self._candidates.get((peer, targets[0]))
        if attempts is None:
            return UnusedSubnet(peer, name, targets[0])
        is_pending = attempts.failure is None and not self._dialler.has_target(targets[0])
        return None if is_pending else UnusedSubnet(peer, name, targets[0], failure=attempts.failure or Problem.UNKNOWN)
