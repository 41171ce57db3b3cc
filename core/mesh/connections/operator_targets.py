"""Keeps what the operator has said about whom to dial: the targets, and the peers named in `weave forget`.

Both are facts, from which `weave forget` on any host computes the groups (`operator_splits`). A target always overrules
an earlier `weave forget` of its peer, also one that returns from a previous incarnation.
"""

from collections.abc import Collection, Iterable, Mapping
from itertools import islice

from core.config import TARGETS_MAX
from core.context import Context
from core.facts.keys import forgotten_key, link_key, read_forgotten_key
from core.facts.types import ForgottenRecord, LinkRecord, PeerRecord, TargetRecord, gone, put
from core.mesh.connections.configured_targets import changes_to_name
from core.mesh.connections.forget_request import ForgetResult, unmatched_notes, unreachable_note
from core.mesh.connections.peer_locations import parse_address
from core.mesh.connections.sessions import Sessions
from core.mesh.connections.sides import Peers
from core.mesh.connections.target_groups import retired_peers
from core.mesh.transports.allowed_transports import is_ipv4
from core.mesh.transports.underlay_and_mtu import addresses_of
from core.ordered_set import OrderedSet
from core.persistence.previous_incarnations import has_recovered
from core.types import HostPort, PeerName, address_text


class OperatorTargets:
    """The named and the listed targets, each with the peer that this agent has found there."""

    def __init__(self, context: Context, sessions: Sessions) -> None:
        self._context = context
        self._sessions = sessions
        self.named: dict[str, PeerName | None] = {}
        """Those of `weave launch` and `weave connect`."""
        self.listed: dict[str, PeerName | None] = {}
        """The nodes that the API server lists."""
        self.forgotten_early: OrderedSet[str] = OrderedSet()
        """What was forgotten before this host had recovered, which a previous incarnation must not bring back."""
        self.has_launch_targets = False
        """Until then, `named` lacks targets that the journal has."""

    def refusal(self, targets: tuple[str, ...]) -> str:
        """Return why this host cannot have these named targets; empty if it can."""
        if len(targets) > TARGETS_MAX:
            return f"too many connection targets: {len(targets)} (limit {TARGETS_MAX}); remove some with 'weave forget'"
        changes = changes_to_name(self._context.facts, targets, self._saved_peers())
        new = [change for change in changes if change.body is not None]
        return self._context.excess(new) if new else ""

    def add(self, targets: Iterable[str]) -> None:
        """Add named targets."""
        for target in targets:
            self.named.setdefault(target, None)
        self.has_launch_targets = True
        self._save(self._saved_peers())

    def remove(self, targets: Collection[str]) -> None:
        """Remove named targets. That separates nobody."""
        self.named = {target: peer for target, peer in self.named.items() if target not in targets}
        self._save(self._saved_peers())
        if not has_recovered(self._context):
            self.forgotten_early = OrderedSet(islice((*targets, *self.forgotten_early), TARGETS_MAX))

    def forget(self, targets: Iterable[str], known: Mapping[HostPort, PeerName], searched: Peers) -> ForgetResult:
        """Remove named targets, and record the peers that are connected there.

        `known` has the peers at other addresses. `searched` are the members that are dialled even without a target.
        """
        context, were_named = self._context, self.named
        peers = self._peers_at(targets, known)
        notes = unmatched_notes(peers, self._peers_at(were_named, known), context.facts)
        self.remove(peers)
        unaffected = retired_peers(context).union(filter(None, self._peers_at(self.named, known).values()))
        parting: OrderedSet[PeerName] = OrderedSet()
        for target, peer in peers.items():
            if peer is None or peer in unaffected:
                continue
            is_connected = self._is_up(peer) if target in were_named else context.network.reachable(peer)
            if not is_connected:
                notes += unreachable_note(context.facts, peer) if peer in searched else ""
            elif self._may_be_at(peer, target):
                record = self._record(peer, target, was_named=target in were_named)
                if record.separates:
                    parting.add(peer)
        return ForgetResult(tuple(parting), notes)

    def follow(self, targets: Iterable[str]) -> None:
        """Replace the listed targets."""
        self.listed = {target: self.listed.get(target) for target in islice(targets, TARGETS_MAX)}

    def found(self, target: str, peer: PeerName) -> None:
        """Record the peer at an address, if that is a target."""
        for targets in (self.named, self.listed):
            if target in targets:
                targets[target] = peer

    def identify(self, served: frozenset[PeerName]) -> None:
        """Use other hosts' links to identify the served peers at targets that this host has never reached."""
        context = self._context
        unknown = [target for target, peer in (self.named | self.listed).items() if peer is None]
        if not unknown or not served:
            return
        ports = {link_key(peer): (peer, record.port) for peer, _, record in context.facts.all(PeerRecord)}
        by_address = {
            (link.address.rpartition(":")[0].strip("[]"), ports[key][1]): ports[key][0]
            for _, key, link in context.facts.all(LinkRecord)
            if key in ports and not link.by_shared_subnet and ports[key][0] in served
        }
        for target in unknown:
            address = parse_address(target, context.config.port)
            if address is not None and (peer := by_address.get((address.host, address.port))) is not None:
                self.found(target, peer)

    def named_peers(self) -> list[PeerName]:
        """Return the peers that are known to be at the named targets."""
        return list(filter(None, self._peers_at(self.named, {}).values()))

    def update_forgotten(self) -> None:
        """Publish who is at the targets, which shows the groups, and delete each `weave forget` of such a peer."""
        context = self._context
        if not context.facts.has(ForgottenRecord):
            return
        peers = self._peers_at(self.named, {})
        if context.room:
            self._save(peers)
        for key, record in context.facts.of(context.me, ForgottenRecord):
            if record.target in peers or read_forgotten_key(key) in peers.values():
                context.write(gone(key, ForgottenRecord))

    def _record(self, peer: PeerName, target: str, *, was_named: bool) -> ForgottenRecord:
        """Publish that a connected peer is forgotten. A repeated command may separate what the first could not."""
        context = self._context
        before = context.facts.get(context.me, forgotten_key(peer), ForgottenRecord)
        record = ForgottenRecord(target, was_named or (before is not None and before.separates), stores_sides=True)
        change = put(forgotten_key(peer), record)
        if not context.excess((change,)):
            context.write(change)
        return record

    def _may_be_at(self, peer: PeerName, target: str) -> bool:
        """Return whether a target is a DNS name, or an address that a reachable peer has or is seen at."""
        context, facts = self._context, self._context.facts
        address = parse_address(target, context.config.port)
        if address is None or not (is_ipv4(address.host) or ":" in address.host):
            return True
        links = (facts.get(writer, link_key(peer), LinkRecord) for writer in sorted(context.network.reached))
        hosts = [link.address.rpartition(":")[0].strip("[]") for link in links if link is not None]
        hosts += map(address_text, addresses_of(facts, peer))
        if (session := self._sessions.session(peer)) is not None:
            hosts.append(session.remote.host)
        return address.host in hosts

    def _is_up(self, peer: PeerName) -> bool:
        """Return whether frames reach a peer, and not only over a link that is held for its stopped agent."""
        is_held = peer not in self._sessions.links and self._sessions.own_links.get(peer) is not None
        return peer in self._context.network.next_hops and not is_held

    def _peers_at(self, targets: Iterable[str], known: Mapping[HostPort, PeerName]) -> dict[str, PeerName | None]:
        """Return the peer at each target, by the best evidence; None if there is none."""
        saved, neighbours = self._saved_peers(), self._sessions.peers_by_address()
        peers = {}
        for target in targets:
            peer = self.named.get(target) or self.listed.get(target) or saved.get(target)
            if peer is None and (address := parse_address(target, self._context.config.port)) is not None:
                peer = neighbours.get((address.host, address.port)) or known.get(address)
            peers[target] = peer
        return peers

    def _saved_peers(self) -> dict[str, PeerName]:
        records = self._context.facts.of(self._context.me, TargetRecord)
        return {record.name: PeerName(record.found_peer) for _, record in records if record.found_peer}

    def _save(self, peers: Mapping[str, PeerName | None]) -> None:
        for change in changes_to_name(self._context.facts, tuple(self.named), peers):
            self._context.write(change)
