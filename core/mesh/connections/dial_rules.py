"""Decides whom this host dials, at which addresses, and why. `plan_dials` is pure; `dialler` paces its result.

| Rule | Addresses | Who may respond |
|---|---|---|
| `_configured_targets` | Those of `weave launch` and `weave connect` | Any peer |
| `_kubernetes_nodes` | Those that the API server lists | Any peer |
| `_discovered` | Where other hosts see a peer | Any peer |
| `_return_to_private` | The private addresses of a member that this host has dialled at a public one | That member |
| `_remembered` | Where this host last had a link to a member | That member |
| `_on_lan` | A member's addresses in a subnet of this host | That member |
| `_public` | The public addresses of a member to which there is no link | That member |

The first two rules are the operator's wish, and always apply. The others skip the peers of `_exclusions`, and in a
large network the reachable peers that `sparse_graph` has not selected. The first rule that yields an address counts.

After `weave forget`, `_discovered` still applies, but the later rules only while no third host relays between the two.
`hole_punching` dials on its own, and also accepts only the member at which it aims.

Public addresses are dialled after the member's other addresses have had a head start of 6 s. With a password, a host
that has dialled such an address on its own keeps trying the private address that it used before, every 15 to 19 s. The
connection moves back when that works again.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from core.config import Config
from core.facts.index import FactIndex
from core.facts.keys import node_key
from core.facts.membership import has_left
from core.facts.types import LinkRecord, NodeRecord, TargetRecord
from core.mesh.connections.dial_plan import DialPlan, Exclusion, MemberDial, Rule, TargetDial
from core.mesh.connections.operator_splits import Separation
from core.mesh.connections.peer_locations import ADDRESSES_PER_PEER_MAX, is_public, parse_address, public_addresses
from core.mesh.connections.remembered_addresses import Remembered
from core.mesh.connections.session import Session
from core.mesh.connections.shared_subnets import dialable_targets, shared_targets
from core.mesh.transports.allowed_transports import is_trusted_host
from core.mesh.transports.underlay_and_mtu import addresses_of
from core.types import HostPort, PeerName, address_text

Excluded = Mapping[PeerName, Exclusion]
STILL_DISCOVERED = (Exclusion.FORGOTTEN, Exclusion.DELETED_NODE)
"""These peers are still part of the network, so they are dialled where other hosts see them."""


@dataclass(frozen=True, slots=True)
class Situation:
    """Everything that the rules read."""

    config: Config
    facts: FactIndex
    named: Mapping[str, PeerName | None]
    """The operator's targets, each with the peer that was found there."""
    listed: Mapping[str, PeerName | None]
    """The same for the nodes that Kubernetes lists."""
    reported: Mapping[str, PeerName]
    """The addresses at which other hosts see the selected peers; empty without discovery."""
    remembered: Remembered
    sessions: Mapping[PeerName, Session]
    links: Mapping[PeerName, LinkRecord]
    """This host's links, including those that are held without a session."""
    reached: frozenset[PeerName]
    selected: Mapping[PeerName, None] | None
    """The peers to which a host of a large network wants a connection; None for all."""
    served: frozenset[PeerName]
    """The peers that a large network reaches well enough without dialling their targets."""
    separation: Separation
    revoked: tuple[PeerName, ...]
    removed: tuple[PeerName, ...]
    nodes: frozenset[str]
    """The UIDs of the nodes that Kubernetes lists; empty if unknown."""
    is_catching_up: bool
    """This host is new or has lost its journal, so it may not know of a separation yet."""


def plan_dials(situation: Situation) -> DialPlan:
    """Return what to dial. O(targets + peers)."""
    excluded: dict[PeerName, Exclusion] = {}
    for exclusion, peers in _exclusions(situation):
        excluded = dict.fromkeys(peers, exclusion) | excluded
    targets = (*_configured_targets(situation), *_kubernetes_nodes(situation), *_discovered(situation, excluded))
    members: dict[tuple[PeerName, HostPort], MemberDial] = {}
    for rule in (_return_to_private, _remembered, _on_lan, _public):
        for dial in rule(situation):
            if dial.peer not in excluded:
                members.setdefault((dial.peer, dial.address), dial)
    return DialPlan(targets, tuple(members.values()), excluded, is_sparse=situation.selected is not None)


def _exclusions(situation: Situation) -> Iterator[tuple[Exclusion, Iterable[PeerName]]]:
    """Yield the peers that this host does not dial on its own. The first reason counts."""
    yield Exclusion.REVOKED, situation.revoked
    yield Exclusion.REMOVED, situation.removed
    yield Exclusion.SEPARATED, sorted(situation.separation.separated)
    if situation.is_catching_up:
        present = situation.reached.union(situation.sessions)
        yield Exclusion.CATCHING_UP, (peer for peer in situation.facts.peers() if peer not in present)
    yield Exclusion.FORGOTTEN, sorted(situation.separation.forgotten)
    yield Exclusion.DELETED_NODE, _deleted_nodes(situation)
    if not situation.config.discovery:
        yield Exclusion.NO_DISCOVERY, situation.facts.peers()


# The rules, in order.


def _configured_targets(situation: Situation) -> list[TargetDial]:
    return _entry_points(situation, Rule.TARGET, situation.named)


def _kubernetes_nodes(situation: Situation) -> list[TargetDial]:
    return _entry_points(situation, Rule.NODE, situation.listed)


def _discovered(situation: Situation, excluded: Excluded) -> list[TargetDial]:
    return [
        TargetDial(Rule.DISCOVERY, target, peer)
        for target, peer in situation.reported.items()
        if peer not in excluded or excluded[peer] in STILL_DISCOVERED
    ]


def _return_to_private(situation: Situation) -> Iterator[MemberDial]:
    """Only the end that has dialled the public address does this, because both ends then keep its newer session."""
    if not situation.config.dials_shared_subnets:
        return
    for peer, session in situation.sessions.items():
        if not session.outbound or session.by_shared_subnet or not is_public(session.remote.host):
            continue
        published = _published_hosts(situation, peer)
        private = [host for host in published if not is_public(host)]
        if not private or session.remote.host not in published:
            continue
        if session.target in situation.named or session.remote in _parsed(situation, situation.named):
            continue
        dials = [dial for dial in _other_ways_to(situation, peer) if dial.address.host in private]
        yield from dials[:ADDRESSES_PER_PEER_MAX]


def _remembered(situation: Situation) -> Iterator[MemberDial]:
    """Members find each other again without a third host."""
    for peer, address in situation.remembered.latest.items():
        if situation.selected is None or peer in situation.selected or peer not in situation.reached:
            yield MemberDial(Rule.REMEMBERED, address.target, peer)


def _on_lan(situation: Situation) -> Iterator[MemberDial]:
    """Sites reuse private ranges, so an unreachable member is dialled only where it has authenticated before."""
    if not situation.config.dials_shared_subnets:
        return
    proven = situation.remembered.on_subnets
    unreachable = [peer for peer in proven if peer not in situation.reached]
    reachable = [peer for peer in _wanted_peers(situation) if peer in situation.reached]
    for peer in (*unreachable, *reachable):
        link = situation.links.get(peer)
        if link is not None and not link.by_shared_subnet:
            continue
        addresses = [proven[peer]] if peer in unreachable else dialable_targets(situation.facts, situation.config, peer)
        # A link that is being held has shown that the ordinary addresses need no head start.
        for turn, address in enumerate(addresses, start=link is None):
            is_proven = proven.get(peer) == address
            yield MemberDial(Rule.LAN, address, peer, turn, by_shared_subnet=True, is_proven=is_proven)


def _public(situation: Situation) -> Iterator[MemberDial]:
    """The link must be encrypted, and a host that uses only a tailnet or a private network must stay there."""
    facts, config = situation.facts, situation.config
    if not config.dials_shared_subnets:
        return
    unlinked = [peer for peer in _wanted_peers(situation) if peer not in situation.links]
    if not unlinked or not _dials_a_member_in_public(situation):
        return
    for peer in unlinked:
        if has_left(facts, peer):
            continue
        addresses = [item for item in public_addresses(facts, config, peer) if not is_trusted_host(config, item.host)]
        on_lan = dialable_targets(facts, config, peer) if addresses else []
        for turn, address in enumerate(addresses, start=1 + len(on_lan)):
            yield MemberDial(Rule.PUBLIC, address, peer, turn)


# What the rules ask.


def _entry_points(situation: Situation, rule: Rule, targets: Mapping[str, PeerName | None]) -> list[TargetDial]:
    served, selected = situation.served, situation.selected or ()
    return [TargetDial(rule, target, peer, peer in served and peer not in selected) for target, peer in targets.items()]


def _wanted_peers(situation: Situation) -> list[PeerName]:
    peers = situation.facts.peers() if situation.selected is None else situation.selected
    return [peer for peer in peers if peer != situation.config.peer]


def _dials_a_member_in_public(situation: Situation) -> bool:
    """A target counts even if its member has dialled first. An address that has never answered does not."""
    named_peers = frozenset(situation.named.values())
    named_addresses = _parsed(situation, situation.named)
    return any(
        address.was_dialled or peer in named_peers or address.target in named_addresses
        for peer, address in situation.remembered.latest.items()
        if is_public(address.target.host) and peer not in situation.separation.separated
        if address.was_dialled or not _is_named_in_private(situation, peer)
    )


def _is_named_in_private(situation: Situation, peer: PeerName) -> bool:
    published = _published_hosts(situation, peer)
    return any(item.host in published and not is_public(item.host) for item in _parsed(situation, situation.named))


def _other_ways_to(situation: Situation, peer: PeerName) -> Iterator[MemberDial]:
    """Yield addresses that may lead to a peer and that the network uses. A shared subnet alone is no reason to move."""
    remembered = situation.remembered
    proven = _parsed(situation, (*situation.named, *situation.listed))
    if peer in remembered.earlier:
        proven.append(remembered.earlier[peer].target)
    own_private = [host for host in _published_hosts(situation, situation.config.peer) if not is_public(host)]
    its_targets = _parsed(situation, (record.name for _, record in situation.facts.of(peer, TargetRecord)))
    if any(target.host in own_private for target in its_targets):
        proven += shared_targets(situation.facts, situation.config, peer)
    for address in proven:
        yield MemberDial(Rule.RETURN, address, peer, is_proven=True)
    if peer in remembered.on_subnets:
        yield MemberDial(Rule.RETURN, remembered.on_subnets[peer], peer, by_shared_subnet=True, is_proven=True)
    for address in _parsed(situation, (target for target, owner in situation.reported.items() if owner == peer)):
        yield MemberDial(Rule.RETURN, address, peer)


def _deleted_nodes(situation: Situation) -> list[PeerName]:
    """Return the peers that were nodes of this host's Kubernetes cluster, but are no longer listed."""
    ours = situation.facts.get(situation.config.peer, node_key(), NodeRecord) if situation.nodes else None
    if ours is None:
        return []
    nodes = situation.facts.all(NodeRecord)
    return [peer for peer, _, node in nodes if node.cluster == ours.cluster and node.uid not in situation.nodes]


def _published_hosts(situation: Situation, peer: PeerName) -> list[str]:
    return [address_text(address) for address in addresses_of(situation.facts, peer)]


def _parsed(situation: Situation, targets: Iterable[str]) -> list[HostPort]:
    return [address for target in targets if (address := parse_address(target, situation.config.port)) is not None]
