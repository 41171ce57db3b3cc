"""Decides which peer addresses (targets) to dial and when to retry: configured ones, and those found by discovery.

A target is dialled while it is configured or discovered, unless the peer at that address already has a session (control
connection) with this host.

**Backoff.** The delay between dials starts at 2 seconds, and each failure multiplies it by 1.5. Delays are jittered
from half to one and a half times their value, so that the hosts of a cluster do not dial simultaneously. A peer that
was lost recently has no backoff, and is dialled about once a second. The cap of the delay depends on the target's
`Prospect`, and is never more than 6 minutes:

- Targets that have answered are capped at 12 seconds. With more than eight such peers down, the cap grows, so that one
  of them is dialled every 1.5 seconds.
- Targets that have never answered, but may lead to an unreachable peer, have a separate budget of the same size. To an
  agent that restarts during a partition, all targets are new.
- Other targets are capped at 15 seconds times the number of targets that are down, so together they get about one dial
  every 15 seconds.

**Fast retry.** A new session resets all backoffs, because a partition may have healed. A disconnected peer is dialled
at once when new facts (replicated records) from that peer arrive, because they prove that the peer is up. If that dial
fails, the next dial waits for the normal backoff, because only an indirect path to the peer may be working.

**Forgotten peers.** Once a peer named in `weave forget` is unreachable, discovery skips that peer and every peer on its
side of the partition. Otherwise two networks that were split on purpose would merge again. The request to forget is a
fact, so the hosts on the other side obey the request too. The request is withdrawn when the operator configures the
forgotten peer again.

**Large networks.** In a large network, `core.mesh.connections.sparse_graph` selects the peers to discover. Targets that
the operator has configured or that Kubernetes lists serve only as entry points. Such a target is not dialled if its
peer is reachable through other hosts. Only a few targets of a long list are dialled at a time.

**Other addresses.** `member_dialler` dials members where this host has reached them before, and on shared subnets.
Discovery ignores links over such subnets, whose addresses may belong to other machines at another site.

**IPv6.** If a peer is discovered at both IPv4 and IPv6 addresses, the IPv6 addresses are dialled only when no IPv4
address responds. The IPv4 header is smaller, and version 0.1.0 sends VXLAN over IPv4 only.

Source: Weave Net's `mesh/connection_maker.go`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, auto

from core.component import Component
from core.config import TARGETS_MAX
from core.context import Context
from core.events import Connect, DialFailed, Forget, LinkUp
from core.facts.keys import forgotten_key, home_key, link_key, peer_key, read_forgotten_key, read_link_key
from core.facts.types import ForgottenRecord, HomeRecord, LinkRecord, PeerRecord, gone, put
from core.health.problems import Problem
from core.mesh.connections.configured_targets import changes_to_name, named_targets
from core.mesh.connections.dial_attempts import DialAttempts
from core.mesh.connections.operator_splits import separated_neighbours
from core.mesh.connections.remembered_addresses import RememberedAddresses
from core.mesh.connections.session import Closed, limit_of
from core.mesh.connections.sessions import Sessions
from core.mesh.connections.shared_subnets import dialable_targets
from core.mesh.routing.topology import isolate, read_graphs, separated_peers
from core.mesh.transports.transport_selection import HOLD
from core.ordered_set import OrderedSet
from core.types import HostPort, LinkId, PeerName, RequestId, host_port_of

RETRY = "mesh/retry"
WAIT_MIN_MS = 2_000
WAIT_MAX_MS = 360_000
DIAL_INTERVAL_MS = 15_000
"""The long-term interval between dials, across all unlikely targets. A dial costs one to three packets."""
RECONNECT_WAIT_MS, RECONNECT_PEERS_MAX = 12_000, 8
"""The cap of the backoff for other targets, and the number of their peers up to which it applies. With jitter, a dial
that times out and the first probes, traffic resumes within 35 seconds after a partition of any length."""
LOST_MS = 300_000
"""A target is redialled without backoff for this long after it was lost: most partitions are short, and any delay
prolongs them."""
LOST_WAIT_MS = 1_000
"""The interval between dials to such a target."""
LOST_DIAL_GAP_MS = 250
"""The minimum interval between dials across all such targets: at most four per second."""
REFUSED_MS = 30_000
"""The interval between dials to a peer that rejects this host as a duplicate. Only the operator can fix that."""
REDIAL_MS = 2_500
"""A dial to a recently lost target is restarted after this long without a response to its SYN: TCP retransmits that
after 1 and 3 seconds, and then rarely. It allows a round trip of 2 seconds."""
STABLE_MS = 30_000
"""A session that was up for this long does not count as a failure."""
EARLY_DIAL_MS = 300
"""When a lost peer reappears, its former neighbours dial it at random times within this interval."""
STALE_MS = 100
"""A dial that has been pending for longer than this started before the peer was back. It is not worth waiting for,
because TCP retransmits only after 1 and 3 seconds. Source: RFC 6298."""
ADDRESSES_PER_PEER_MAX = 4
"""Addresses of one peer that discovery tries: one per network in which others see it."""
DIALS_MAX = 32
"""The maximum number of concurrent dials. Each may take 5 seconds and a DNS query."""
SEED_DIALS_MAX, SEED_DIAL_PAUSE_MS = 4, 3_000
"""How many seeds of a long list are dialled at a time, and how long the others wait after one has responded: its facts
may show that they are already reachable."""


class Prospect(Enum):
    """What a dial to a target may achieve. Each kind has its own budget, so that none slows another."""

    ANSWERED = auto()
    """It has had a session since this agent started."""
    MISSING_PEER = auto()
    """It has not, but a peer that is unreachable may be there."""
    UNLIKELY = auto()
    """It has not, and no known peer depends on it. An example is the address of a relayed peer behind a NAT."""


@dataclass(slots=True)
class DialTarget:
    """A dial target and its state."""

    target: str
    """`host[:port]`, as typed or discovered."""
    is_named: bool
    """The operator has named it."""
    due_ms: int
    """When to dial next, on the monotonic clock."""
    wait_ms: int = 0
    """The backoff after the last failure; 0 before the first."""
    state: str = "idle"
    """`idle`, `dialling`, `linked` (a connection to it is open) or `final` (not to be dialled again)."""
    is_discovered: bool = False
    """Other hosts currently report a peer there."""
    is_listed: bool = False
    """The API server of our cluster lists a node there."""
    peer: PeerName | None = None
    """The peer that was found there."""
    early_dial: str = "allowed"
    """The state of the fast retry on new facts from its peer: `allowed`, `made` (it was used) or `failed`."""
    lost_ms: int | None = None
    """When the last session of at least `STABLE_MS` with its peer was lost, on the monotonic clock."""
    has_answered: bool = False
    """A connection to it has become a session."""
    is_silent: bool = False
    """The last dial failed."""
    is_refused: bool = False
    """The peer refuses this host, because it knows another one of that name."""
    reason: str = ""
    """Why the last dial or connection ended; empty if there was none."""
    code: Problem = Problem.UNKNOWN


class Dialler(Component):
    """Maintains the dial targets and their backoff."""

    timers = (RETRY,)

    def __init__(
        self, context: Context, sessions: Sessions, *, attempts: DialAttempts, remembered: RememberedAddresses
    ) -> None:
        self._context = context
        self._sessions = sessions
        self._attempts = attempts
        self._remembered = remembered
        self._dial_targets: dict[str, DialTarget] = {}
        self._by_link: dict[LinkId, str] = {}
        self._armed_ms: int | None = None
        self._waiting = 0
        self._selected: Mapping[PeerName, None] | None = None
        self._served: frozenset[PeerName] = frozenset()
        self._next_seed_dial_ms = 0
        self._awaits_nodes = context.config.is_node

    def dial_targets(self) -> Iterator[DialTarget]:
        for target in sorted(self._dial_targets):
            yield self._dial_targets[target]

    def named(self) -> tuple[str, ...]:
        """Return the targets that the operator has named, or the API server lists, in order of naming."""
        return tuple(entry.target for entry in self._dial_targets.values() if entry.is_named or entry.is_listed)

    @property
    def selected(self) -> Mapping[PeerName, None] | None:
        """The peers to which discovery is restricted; None for all."""
        return self._selected

    def has_target(self, address: HostPort) -> bool:
        """Return whether an address is a target, with or without its port."""
        is_default_port = address.port == self._context.config.port
        return str(address) in self._dial_targets or (is_default_port and address.host in self._dial_targets)

    @property
    def has_untried_targets(self) -> bool:
        """Whether a neighbour may still be found: some target has not failed yet."""
        return self._awaits_nodes or any(
            not entry.is_silent and entry.state != "final" for entry in self._dial_targets.values()
        )

    def started(self) -> None:
        """Dial the targets of the configuration, or with `resume` those named last.

        A host that has never run before always takes the configuration.
        """
        context = self._context
        is_resuming = context.config.resume and context.store.seq(context.facts.me) > 0
        self.add_named(
            OrderedSet(named_targets(context.facts) if is_resuming else context.config.targets), replace=True
        )
        self._release_separated()

    def connect(self, request: RequestId, command: Connect) -> None:
        """Add targets that the operator names, unless they are too many."""
        context = self._context
        after = tuple(dict.fromkeys((*(() if command.replace else named_targets(context.facts)), *command.peers)))
        if len(after) > TARGETS_MAX:
            why = f"too many connection targets: {len(after)} (limit {TARGETS_MAX}); remove some with 'weave forget'"
        else:
            new = [change for change in changes_to_name(context.facts, after) if change.body is not None]
            why = context.excess(new) if new else ""
        if why:
            context.refuse(request, why)
            return
        self.add_named(OrderedSet(command.peers), replace=command.replace)
        context.answer(request)

    def forget(self, request: RequestId, command: Forget) -> None:
        """Remove targets."""
        self.remove_named(command.peers, self._peers_on_subnets() | self._remembered_peers())
        self._release_separated()
        self._context.answer(request)

    def add_named(self, targets: OrderedSet[str], *, replace: bool) -> None:
        """Add targets that the operator names; with `replace`, remove the others."""
        context = self._context
        if replace:
            self.remove_named(tuple(name for name in named_targets(context.facts) if name not in targets))
        self._keep_named((*named_targets(context.facts), *targets))
        by_address = self._peers_by_address()
        for target in targets:
            entry = self._dial_targets.get(target)
            if entry is None:
                entry = self._dial_targets[target] = DialTarget(target, True, context.at.mono_ms)
            entry.is_named = True
            if entry.state == "final":
                entry.state = "idle"
            entry.due_ms, entry.wait_ms = self._first_dial_ms(len(targets)), 0
            self._stop_forgetting(self._peer_at(target, by_address))
        self._identify_targets()
        self.dial_due()

    def remove_named(self, targets: tuple[str, ...], known: dict[tuple[str, int], PeerName] | None = None) -> None:
        """Stop dialling targets. Open connections are kept. `known` has the peers at further addresses."""
        context, by_address = self._context, (known or {}) | self._peers_by_address()
        peers = {target: self._peer_at(target, by_address) for target in targets}
        self._keep_named(name for name in named_targets(context.facts) if name not in peers)
        for target in targets:
            if target in self._dial_targets:
                self._dial_targets[target].is_named = False
        named = {entry.peer: None for entry in self._dial_targets.values() if entry.is_named}
        for target, peer in peers.items():
            if peer is not None and peer not in named:
                change = put(forgotten_key(peer), ForgottenRecord(target))
                if not context.excess((change,)):
                    context.write(change)
        self.discover()

    def _keep_named(self, targets: Iterable[str]) -> None:
        for change in changes_to_name(self._context.facts, tuple(dict.fromkeys(targets))):
            self._context.write(change)

    def follow(self, targets: OrderedSet[str]) -> None:
        """Dial the nodes that the API server lists, and no longer those that it listed before."""
        self._awaits_nodes = False
        for target in targets:
            if target not in self._dial_targets and len(self._dial_targets) < TARGETS_MAX:
                self._dial_targets[target] = DialTarget(target, False, self._first_dial_ms(len(targets)))
        for target, entry in tuple(self._dial_targets.items()):
            entry.is_listed = target in targets
            self._drop_if_unwanted(entry)
        self._identify_targets()
        self.dial_due()

    def select(self, peers: Mapping[PeerName, None] | None, served: frozenset[PeerName]) -> None:
        """Restrict discovery to these peers; None for all.

        Named and listed targets of `served` peers are not dialled.
        """
        self._selected, self._served = peers, served
        self.discover()

    def has_selected(self, peers: Mapping[PeerName, None], served: frozenset[PeerName]) -> bool:
        """Return whether `select` would change nothing, given the same facts."""
        return peers == self._selected and bool(served) == bool(self._served)

    def is_served(self, entry: DialTarget) -> bool:
        """Return whether a target needs no connection, because its peer is reachable over other links."""
        return entry.peer in self._served and entry.peer not in (self._selected or ())

    def discover(self) -> None:
        """Add the targets at which other peers report peers, and remove those that are no longer reported.

        O(links).
        """
        wanted = self._addresses_by_links() if self._context.config.discovery else {}
        for target, entry in tuple(self._dial_targets.items()):
            entry.is_discovered = target in wanted
            self._drop_if_unwanted(entry)
        for target, peer in wanted.items():
            if target not in self._dial_targets and len(self._dial_targets) < TARGETS_MAX:
                entry = DialTarget(target, False, self._context.at.mono_ms, is_discovered=True, peer=peer)
                self._dial_targets[target] = entry
        self._identify_targets()
        self._shorten_waits()
        self.dial_due()

    def _identify_targets(self) -> None:
        """Use other hosts' links to identify the served peers at targets that this host has never reached."""
        unknown = [entry for entry in self._dial_targets.values() if entry.peer is None and entry.state != "final"]
        if not unknown or not self._served:
            return
        facts = self._context.facts
        ports = {link_key(peer): (peer, record.port) for peer, _, record in facts.all(PeerRecord)}
        by_address = {
            (link.address.rpartition(":")[0].strip("[]"), ports[key][1]): ports[key][0]
            for _, key, link in facts.all(LinkRecord)
            if key in ports and not link.by_shared_subnet and ports[key][0] in self._served
        }
        for entry in unknown:
            entry.peer = self._peer_at(entry.target, by_address)

    def _reported_links(self) -> Iterator[tuple[PeerName, LinkRecord]]:
        """Yield the peers to discover, each with a link for every address at which other hosts see it."""
        facts, me = self._context.facts, self._context.me
        if self._selected is None:
            # In a full mesh, all hosts report the same few addresses.
            links = {
                (key, link.address.rpartition(":")[0]): link
                for writer in facts.peers()
                if writer != me
                for key, link in facts.of(writer, LinkRecord)
                if not link.by_shared_subnet
            }
            yield from ((read_link_key(key), link) for (key, _), link in links.items())
        for peer in self._selected or ():
            for key, _ in facts.of(peer, LinkRecord):
                link = facts.get(read_link_key(key), link_key(peer), LinkRecord)
                if link is not None and not link.by_shared_subnet:
                    yield peer, link

    def _addresses_by_links(self) -> dict[str, PeerName]:
        """Return the addresses in the links of other hosts, each with the peer that is there."""
        context, separated = self._context, self.separated()
        seen: dict[PeerName, OrderedSet[str]] = {}
        for peer, record in self._reported_links():
            known = context.facts.get(peer, peer_key(), PeerRecord)
            if known is None or not 0 < known.port < 65536 or peer in separated or peer == context.me:
                continue
            host, _, _ = record.address.rpartition(":")
            # An address with an IPv6 zone is of use only to the host that reports it.
            if host and "%" not in host:
                seen.setdefault(peer, OrderedSet()).add(f"{host}:{known.port}")
        wanted: dict[str, PeerName] = {}
        for peer, targets in seen.items():
            wanted |= dict.fromkeys(sorted(targets, key=_is_ipv6)[:ADDRESSES_PER_PEER_MAX], peer)
        return wanted

    def separated(self) -> frozenset[PeerName]:
        """Return the peers that must not be dialled unless the operator names them."""
        context = self._context
        forgotten = [(writer, read_forgotten_key(key)) for writer, key, _ in context.facts.all(ForgottenRecord)]
        if not forgotten:
            return frozenset()
        # The links to a host that has left are held for a minute, but it is on neither side of a split.
        left = [peer for _, peer in forgotten if context.facts.get(peer, home_key(), HomeRecord) is None]
        graph = isolate(read_graphs(context.facts)[1], left)
        return separated_peers(graph, context.me, self._sessions.links, forgotten)

    def _release_separated(self) -> None:
        """Stop holding the links to peers that were separated from this host: they will not come back."""
        for peer in separated_neighbours(self._context.facts, self._context.me):
            if peer not in self._sessions.links:
                self._context.timer(HOLD + peer, 0)

    def dial_failed(self, event: DialFailed) -> None:
        """Schedule the next attempt."""
        entry = self._dial_targets.get(event.target)
        if entry is None or entry.state == "linked":
            return
        entry.state = "idle"
        entry.is_silent = True
        entry.early_dial = "failed" if entry.early_dial == "made" else "allowed"
        entry.reason, entry.code = event.reason, event.code
        self._schedule_retry(entry)
        self._drop_if_unwanted(entry)
        self.dial_due()

    def link_up(self, event: LinkUp) -> None:
        """Record a new inbound or outbound connection."""
        entry = None if event.target is None else self._dial_targets.get(event.target)
        if entry is not None:
            entry.state = "linked"
            entry.early_dial = "allowed"
            entry.is_silent = entry.is_refused = False
            self._by_link[event.link] = entry.target
            if not entry.is_discovered:
                self._next_seed_dial_ms = self._context.at.mono_ms + SEED_DIAL_PAUSE_MS

    def session_up(self, link: LinkId, peer: PeerName) -> None:
        """Record the peer at a target, and reset all backoffs: a partition may have healed."""
        target = self._by_link.get(link)
        if target is not None:
            self._dial_targets[target].peer, self._dial_targets[target].has_answered = peer, True
            if self._dial_targets[target].is_named:
                self._stop_forgetting(peer)
        now = self._context.at.mono_ms
        for entry in self._dial_targets.values():
            if entry.wait_ms > WAIT_MIN_MS and entry.state == "idle" and not entry.is_refused:
                self._context.mark("dialler.wait-cut-short")
                entry.wait_ms = WAIT_MIN_MS
                entry.due_ms = min(entry.due_ms, now + self._jittered(WAIT_MIN_MS))
        self.dial_due()

    def session_down(self, link: LinkId, closed: Closed) -> None:
        """Handle a closed connection."""
        target = self._by_link.pop(link, None)
        if target in self._by_link.values():
            # During a renewal there are two connections to one target, and the other one stays open.
            target = None
        for entry in self._dial_targets.values():
            is_this = entry.target == target
            if not is_this and (closed.peer is None or entry.peer != closed.peer or closed.is_redundant):
                continue
            if is_this:
                entry.state = "final" if closed.is_final else "idle"
                entry.peer = closed.peer or entry.peer
                entry.is_refused = closed.is_refused
                if entry.is_named:
                    self._stop_forgetting(closed.peer)
            entry.reason, entry.code = closed.reason, closed.code
            if closed.lasted_ms >= STABLE_MS:
                entry.wait_ms, entry.lost_ms = 0, self._context.at.mono_ms
            if entry.state == "idle" and not closed.is_redundant:
                self._schedule_retry(entry)
        if target is not None:
            self._drop_if_unwanted(self._dial_targets[target])
        if any(True for _ in self._context.facts.all(ForgottenRecord)):
            # A forgotten peer may now be unreachable, so the peers on its side must not be dialled either.
            self._release_separated()
            self.discover()
        self.dial_due()

    def peer_facts_arrived(self, peer: PeerName) -> None:
        """Dial a lost peer soon, because new facts of it have arrived."""
        if not self._waiting:
            return
        now = self._context.at.mono_ms
        is_retry_advanced = False
        for entry in self._dial_targets.values():
            if entry.peer != peer or entry.early_dial != "allowed" or not entry.wait_ms or not self._may_dial(entry):
                continue
            due_ms = now + self._context.entropy.randint(0, EARLY_DIAL_MS)
            if due_ms < entry.due_ms or entry.state == "dialling":
                entry.state, entry.due_ms, entry.early_dial, is_retry_advanced = "idle", due_ms, "made", True
                self._context.mark("dialler.heard-of")
        if is_retry_advanced:
            self.dial_due()

    def timer(self, _name: str) -> None:
        """Dial the targets that are due."""
        self._armed_ms = None
        self.dial_due()

    def has_session(self, entry: DialTarget) -> bool:
        """Return whether the peer at a target has a session with this host."""
        return self._has_session(entry, self._peers_by_address())

    def _peers_by_address(self) -> dict[tuple[str, int], PeerName]:
        """Return the peers that have sent a Hello, by the address and port at which this host would dial them."""
        return {
            (session.remote.host, session.hello.port): session.hello.peer
            for session in self._sessions.all()
            if session.hello is not None
        }

    def _peers_on_subnets(self) -> dict[tuple[str, int], PeerName]:
        """Return peers by the addresses at which only `member_dialler` dials them."""
        facts, config, remembered = self._context.facts, self._context.config, self._remembered.on_subnets()
        return {
            (target.host, target.port): peer
            for peer in facts.peers()
            if self._context.network.reachable(peer) or peer in remembered
            for target in dialable_targets(facts, config, peer)
            if not self.has_target(target)
        }

    def _remembered_peers(self) -> dict[tuple[str, int], PeerName]:
        """Return peers by their remembered addresses, and by their nicknames, which default to the host name."""
        peers = {}
        for peer, target in self._remembered.ordinary().items():
            record = self._context.facts.get(peer, peer_key(), PeerRecord)
            for host in (target.host,) if record is None else (record.nickname, target.host):
                peers[host, target.port] = peer
        return peers

    def _peer_at(self, target: str, by_address: dict[tuple[str, int], PeerName]) -> PeerName | None:
        """Return the peer at a target; None if unknown."""
        entry = self._dial_targets.get(target)
        if entry is not None and entry.peer is not None:
            return entry.peer
        try:
            where = host_port_of(target, self._context.config.port)
        except ValueError:
            return None
        return by_address.get((where.host, where.port))

    def _stop_forgetting(self, peer: PeerName | None) -> None:
        """Withdraw the request to forget a peer, if there is one."""
        context = self._context
        if peer is not None and context.facts.get(context.me, forgotten_key(peer), ForgottenRecord) is not None:
            context.write(gone(forgotten_key(peer), ForgottenRecord))

    def _has_session(self, entry: DialTarget, by_address: dict[tuple[str, int], PeerName]) -> bool:
        if entry.peer is not None and entry.peer in self._sessions.links:
            return True
        try:
            where = host_port_of(entry.target, self._context.config.port)
        except ValueError:
            # Dialling it will report the error.
            return False
        return (where.host, where.port) in by_address

    def dial_due(self) -> None:
        """Dial the targets that are due, and set the timer for the next one."""
        now = self._context.at.mono_ms
        limit = limit_of(self._context.config)
        busy = sum(entry.state == "dialling" for entry in self._dial_targets.values())
        next_ms: int | None = None
        self._waiting = busy
        may_answer = [entry for entry in self._dial_targets.values() if not entry.is_silent]
        has_better = {entry.peer: None for entry in may_answer if not _is_ipv6(entry.target)}
        by_address = self._peers_by_address()
        has_many = self._are_many(len(self.named()))
        seed_dials = sum(entry.state == "dialling" and not entry.is_discovered for entry in self._dial_targets.values())
        for entry in self._dial_targets.values():
            if entry.state == "dialling" and (again_ms := self._redial_if_unanswered(entry)) is not None:
                next_ms = again_ms if next_ms is None else min(next_ms, again_ms)
            if entry.state != "idle" or self.is_served(entry) or self._has_session(entry, by_address):
                continue
            is_wanted = entry.is_named or entry.is_listed
            if not is_wanted and _is_ipv6(entry.target) and entry.peer in has_better:
                continue
            self._waiting += 1
            is_seed = has_many and not entry.is_discovered
            due_ms = max(entry.due_ms, self._next_seed_dial_ms) if is_seed else entry.due_ms
            has_room = busy < DIALS_MAX and not (is_seed and seed_dials >= SEED_DIALS_MAX)
            if due_ms <= now and has_room and self._sessions.count() + busy < limit:
                entry.state = "dialling"
                busy, seed_dials = busy + 1, seed_dials + is_seed
                self._attempts.dial(entry.target)
                if self._was_lost_recently(entry):
                    next_ms = now + REDIAL_MS if next_ms is None else min(next_ms, now + REDIAL_MS)
            elif due_ms > now:
                next_ms = due_ms if next_ms is None else min(next_ms, due_ms)
        if next_ms is not None and (self._armed_ms is None or next_ms < self._armed_ms):
            self._armed_ms = next_ms
            self._context.timer(RETRY, next_ms - now)

    def _redial_if_unanswered(self, entry: DialTarget) -> int | None:
        """Send a new SYN to a recently lost target if that is due. Return when to check again; None for never."""
        now_ms, since_ms = self._context.at.mono_ms, self._attempts.unanswered_since_ms(entry.target)
        if since_ms is None or not self._was_lost_recently(entry):
            return None
        if now_ms - since_ms < REDIAL_MS:
            return since_ms + REDIAL_MS
        self._context.mark("dialler.called-anew")
        # This attempt is replaced before it can time out, so no `DialFailed` reports it.
        entry.code = Problem.CONNECT_TIMEOUT
        self._attempts.dial(entry.target)
        return now_ms + REDIAL_MS

    def _may_dial(self, entry: DialTarget) -> bool:
        """Return whether a dial is useful now: none is in progress, or the SYN of the one in progress is stale."""
        since_ms = self._attempts.unanswered_since_ms(entry.target)
        is_stale = since_ms is not None and self._context.at.mono_ms - since_ms >= STALE_MS
        return entry.state == "idle" or (entry.state == "dialling" and is_stale)

    def _are_many(self, targets: int) -> bool:
        return self._context.config.discovery and targets > max(DIALS_MAX, self._context.config.full_mesh_max)

    def _first_dial_ms(self, targets: int) -> int:
        """Return when to first dial one of several new targets.

        Hosts with the same long list start with different targets.
        """
        return self._context.at.mono_ms + (
            self._context.entropy.randrange(SEED_DIAL_PAUSE_MS) if self._are_many(targets) else 0
        )

    def _was_lost_recently(self, entry: DialTarget) -> bool:
        return entry.lost_ms is not None and self._context.at.mono_ms - entry.lost_ms < LOST_MS

    def _schedule_retry(self, entry: DialTarget) -> None:
        if entry.is_refused:
            entry.wait_ms = REFUSED_MS
            entry.due_ms = self._context.at.mono_ms + self._jittered(REFUSED_MS)
            return
        if self._was_lost_recently(entry):
            entry.wait_ms = max(LOST_WAIT_MS, LOST_DIAL_GAP_MS * self._waiting)
            entry.due_ms = self._context.at.mono_ms + self._jittered(entry.wait_ms)
            return
        wait_max_ms = self._wait_max_ms(self._prospect(entry))
        entry.wait_ms = min(max(WAIT_MIN_MS, entry.wait_ms * 3 // 2), wait_max_ms)
        entry.due_ms = self._context.at.mono_ms + self._jittered(entry.wait_ms)

    def _shorten_waits(self) -> None:
        """Apply the lower cap to the targets whose peers have become unreachable."""
        slow = [
            entry
            for entry in self._dial_targets.values()
            if entry.wait_ms > RECONNECT_WAIT_MS and not entry.is_refused
            if self._prospect(entry) is Prospect.MISSING_PEER
        ]
        wait_max_ms = self._wait_max_ms(Prospect.MISSING_PEER) if slow else 0
        for entry in slow:
            if entry.wait_ms > wait_max_ms:
                entry.wait_ms = wait_max_ms
                entry.due_ms = min(entry.due_ms, self._context.at.mono_ms + self._jittered(wait_max_ms))

    def _prospect(self, entry: DialTarget) -> Prospect:
        if entry.has_answered:
            return Prospect.ANSWERED
        # A failed path shows in the routes half a minute before its control connection times out.
        routed, others = self._context.network.next_hops, len(self._context.facts.peers()) - 1
        is_missing = len(routed) < others if entry.peer is None else entry.peer not in routed
        return Prospect.MISSING_PEER if is_missing else Prospect.UNLIKELY

    def _wait_max_ms(self, prospect: Prospect) -> int:
        """Return the cap of the backoff. O(targets)."""
        if prospect is Prospect.UNLIKELY:
            return min(DIAL_INTERVAL_MS * max(1, self._waiting), WAIT_MAX_MS)
        down = OrderedSet(
            entry.peer or entry.target
            for entry in self._dial_targets.values()
            if entry.is_silent and entry.peer not in self._sessions.links and not self.is_served(entry)
            if self._prospect(entry) is prospect
        )
        return reconnect_wait_ms(len(down))

    def _jittered(self, wait_ms: int) -> int:
        return self._context.entropy.randint(wait_ms // 2, wait_ms * 3 // 2)

    def _drop_if_unwanted(self, entry: DialTarget) -> None:
        """Remove a target that is neither named nor reported. If it is reported again, it is added again."""
        if not (entry.is_named or entry.is_discovered or entry.is_listed) and entry.state in ("idle", "final"):
            del self._dial_targets[entry.target]


def reconnect_wait_ms(lost: int) -> int:
    """Return the longest interval between dials to each of this many lost peers, before jitter."""
    return min(max(RECONNECT_WAIT_MS, RECONNECT_WAIT_MS * lost // RECONNECT_PEERS_MAX), WAIT_MAX_MS)


def _is_ipv6(target: str) -> bool:
    """Return whether a discovered target is an IPv6 address."""
    return target.startswith("[")
