"""Collects the inputs of `dial_rules`, and calls it again whenever one of them has changed."""

from __future__ import annotations

from collections.abc import Mapping

from core.context import Context
from core.facts.keys import peer_key
from core.facts.types import (
    ForgottenRecord,
    HomeRecord,
    LastAddresses,
    LinkRecord,
    PeerRecord,
    RetiredRecord,
    SeparationRecord,
    SubnetPeerRecord,
    TargetRecord,
    UnderlayRecord,
)
from core.mesh.connections.dial_plan import DialPlan, Rule
from core.mesh.connections.dial_rules import Situation, plan_dials
from core.mesh.connections.operator_splits import OperatorSplits
from core.mesh.connections.operator_targets import OperatorTargets
from core.mesh.connections.peer_locations import parse_address, reported_addresses
from core.mesh.connections.remembered_addresses import Remembered, RememberedAddresses
from core.mesh.connections.sessions import Sessions
from core.mesh.connections.shared_subnets import dialable_targets
from core.mesh.connections.sides import Peers
from core.mesh.transports.transport_selection import HOLD
from core.persistence.previous_incarnations import previous_incarnations
from core.types import HostPort, PeerName

INPUTS = (UnderlayRecord, PeerRecord, ForgottenRecord, HomeRecord, RetiredRecord, SeparationRecord, TargetRecord)
"""The facts of other hosts that the rules read. Links change far more often, so they are read at `select`."""
OWN_INPUTS = (LinkRecord, LastAddresses, SubnetPeerRecord)


class DialPlanner:
    """The current plan."""

    def __init__(self, context: Context, sessions: Sessions, targets: OperatorTargets, splits: OperatorSplits) -> None:
        self._context = context
        self._sessions = sessions
        self._targets = targets
        self._splits = splits
        self._addresses = RememberedAddresses(context, sessions.own_links)
        self._remembered = Remembered()
        self._reported: dict[str, PeerName] = {}
        self._revision = 0
        self._versions: tuple[int, ...] = ()
        self._is_catching_up = True
        self._state: tuple[object, ...] = ()
        self.selected: Mapping[PeerName, None] | None = None
        self.served: frozenset[PeerName] = frozenset()
        self.plan = DialPlan()
        self.has_synchronised = False
        """The mesh has been in sync. That cannot be queried here, because it depends on the plan's targets."""

    def select(self, peers: Mapping[PeerName, None] | None, served: frozenset[PeerName]) -> None:
        """Record the choice of `sparse_graph`, and read where other hosts see these peers. O(links)."""
        context = self._context
        self.selected, self.served = peers, served
        self._reported = reported_addresses(context.facts, context.me, peers) if context.config.discovery else {}
        self._targets.identify(served)
        if any(map(context.facts.has, (ForgottenRecord, SeparationRecord, RetiredRecord))):
            # Any link may show who is at a target, that a forgotten peer has no relay, or that a removed one is alive.
            self._state = ()

    def refresh(self) -> bool:
        """Plan again if an input has changed, and return whether one has."""
        context, facts, sessions = self._context, self._context.facts, self._sessions
        if facts.revision != self._revision or self._is_catching_up:
            self._read_versions()
        state = (
            self._versions,
            (context.excluded, context.nodes, context.network.reached, self.has_synchronised, self._is_catching_up),
            (sessions.own_links.private_version, sessions.terminations, len(sessions.links)),
            (self._targets.version, self.selected, self.served, self._reported),
        )
        if state == self._state:
            return False
        self._state = state
        self._targets.update_forgotten()
        if self._targets.version and not self._is_catching_up:
            self._splits.convert_earlier_commands()
            if self.has_synchronised:
                self._splits.update(self._targets.named_peers)
        separation = self._splits.separation(sessions.links, is_starting=not self.has_synchronised)
        self._release_links(separation.separated)
        if context.config.discovery:
            self._remembered = self._addresses.update(separation.separated)
        situation = Situation(
            context.config,
            facts,
            named=self._targets.named,
            listed=self._targets.listed,
            reported=self._reported,
            remembered=self._remembered,
            sessions=sessions.by_peer(),
            links=sessions.own_links.all(),
            reached=context.network.reached,
            selected=self.selected,
            served=self.served,
            separation=separation,
            revoked=context.excluded,
            removed=tuple(context.removed_peers()),
            nodes=frozenset(context.nodes),
            is_catching_up=self._is_catching_up,
        )
        self.plan = plan_dials(situation)
        return True

    def known_peers(self) -> dict[HostPort, PeerName]:
        """Return the peers by the addresses and the nicknames with which `weave forget` may name them."""
        facts, config = self._context.facts, self._context.config
        peers = {
            address: peer
            for peer in facts.peers()
            if self._context.network.reachable(peer) or peer in self._remembered.on_subnets
            for address in dialable_targets(facts, config, peer)
        }
        peers |= {dial.address: dial.peer for dial in self.plan.members if dial.rule is Rule.PUBLIC}
        peers |= {address: peer for text, peer in self._reported.items() if (address := parse_address(text))}
        for peer, (target, _) in self._remembered.latest.items():
            record = facts.get(peer, peer_key(), PeerRecord)
            for host in (target.host,) if record is None else (record.nickname, target.host):
                peers[HostPort(host, target.port)] = peer
        return peers

    def searched_peers(self) -> Peers:
        """Return the members that this host dials at a remembered address while they are unreachable."""
        return frozenset((*self._remembered.latest, *self._remembered.on_subnets)).difference(self.plan.excluded)

    def _read_versions(self) -> None:
        """Read what changes only with the facts, which an idle host need not do at every event."""
        context, facts = self._context, self._context.facts
        self._revision = facts.revision
        self._versions = (*facts.version(*INPUTS), *map(facts.version_of_ours, OWN_INPUTS))
        is_new = not self.has_synchronised and not context.store.seq(facts.me)
        self._is_catching_up = is_new or bool(previous_incarnations(context))

    def _release_links(self, separated: Peers) -> None:
        """Stop holding the links to peers that were separated from this host: they will not come back."""
        for peer in self._sessions.own_links.all() if separated else ():
            if peer in separated and peer not in self._sessions.links:
                self._context.timer(HOLD + peer, 0)
