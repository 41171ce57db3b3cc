"""Finds the hosts that an operator has separated from this one with `weave forget`.

Hosts that have each other as configured targets, directly or transitively, form a group. There are two kinds of
evidence for a separation:

- **Targets.** A host has forgotten a running target, and the two are now in different groups. This does not depend on
  which hosts are up, so it outlasts restarts. It ends when any host gets a target in the other group.
- **Links.** A forgotten host, or one that has forgotten a host on this side, is unreachable. The hosts that were last
  linked to it are then on its side. This covers hosts whose targets say nothing, as after the first host was retired.

A host that has left or was removed is on neither side, so forgetting it separates nobody else.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

from core.context import Context
from core.facts.index import FactIndex
from core.facts.keys import home_key, read_forgotten_key, read_link_key
from core.facts.removed_peers import removals, removed_peers
from core.facts.types import ForgottenRecord, HomeRecord, LastAddresses, LinkRecord, PeerRecord, TargetRecord
from core.mesh.connections.peer_locations import parse_address
from core.mesh.connections.remembered_addresses import read_last_addresses
from core.mesh.routing.topology import isolate, reached_through, read_graphs
from core.ordered_set import OrderedSet
from core.types import PeerName

Pair = tuple[PeerName, PeerName]
Peers = frozenset[PeerName]


@dataclass(frozen=True, slots=True)
class Separation:
    """What `weave forget`, on any host, means for this one."""

    forgotten: Peers = frozenset()
    """The peers that this host has forgotten, or that have forgotten it."""
    separated: Peers = frozenset()
    """The peers on the other side, by either kind of evidence."""
    cut_off: Peers = frozenset()
    """The members of the separated groups to which no connection leads any more."""


NO_SEPARATION = Separation()


class _Forgetting(NamedTuple):
    """One `weave forget`."""

    writer: PeerName
    peer: PeerName
    separates: bool
    """As in `ForgottenRecord`."""


class _Groups:
    """The connected components that pairs of hosts form."""

    def __init__(self, pairs: Iterable[Pair]) -> None:
        self._members: dict[PeerName, list[PeerName]] = {}
        for pair in pairs:
            smaller, larger = sorted((self._members.setdefault(peer, [peer]) for peer in pair), key=len)
            if smaller is not larger:
                larger += smaller
                self._members.update(dict.fromkeys(smaller, larger))

    def of(self, peer: PeerName) -> Peers:
        """Return the group of a host, which includes that host."""
        return frozenset(self._members.get(peer, (peer,)))

    def opposite(self, me: PeerName, commands: Iterable[_Forgetting]) -> Iterator[Peers]:
        """Yield the other groups that have one end of a command, if the group of `me` has the other end."""
        own_group = self.of(me)
        for writer, peer, _ in commands:
            if (writer in own_group) != (peer in own_group):
                yield self.of(peer if writer in own_group else writer)


def find_separation(context: Context, neighbours: Iterable[PeerName]) -> Separation:
    """Return who is separated from this host. O(links + targets), and O(1) if nothing was forgotten.

    `neighbours` are the peers with a session, because a held link does not prove reachability.
    """
    facts, me = context.facts, context.me
    if not facts.has(ForgottenRecord):
        return NO_SEPARATION
    commands, retired = _commands(facts), retired_peers(context)
    forgotten = frozenset(peer if writer == me else writer for writer, peer, _ in commands if me in (writer, peer))
    commands = [command for command in commands if command.writer not in retired and command.peer not in retired]
    groups = _Groups(
        (writer, peer) for writer, peer in _targets(facts) if peer and writer not in retired and peer not in retired
    )
    graph = isolate(read_graphs(facts)[1], (me,))
    reached = reached_through(graph, me, neighbours) | {me}
    other_groups = list(groups.opposite(me, (command for command in commands if command.separates)))

    own_group = groups.of(me)
    other_sides = []
    for writer, peer, _ in commands:
        is_writer_on_this_side = writer in reached or (writer in own_group and peer not in own_group)
        if peer not in reached and is_writer_on_this_side:
            # Several hosts that forget the same server do not thereby part from each other.
            allies = _union(groups.of(other.writer) for other in commands if other.peer == peer)
            other_sides.append(graph.reachable(peer) - allies)
        elif peer in reached and writer not in reached:
            other_sides.append(graph.reachable(writer))
    return Separation(
        forgotten,
        separated=_union(other_groups) | (_union(other_sides) - own_group) | (forgotten - reached),
        cut_off=_union(group for group in other_groups if group.isdisjoint(reached)),
    )


def retired_peers(context: Context) -> Peers:
    """Return the other hosts that have left, or were removed with the consent of all members.

    A removal without that consent is what one of two separated groups does to a host of the other.
    """
    facts = context.facts
    left = (peer for peer in facts.peers() if facts.get(peer, home_key(), HomeRecord) is None)
    removed = (
        peer for peer in removed_peers(context) if not any(record.missing for _, record in removals(context, peer))
    )
    return frozenset((*left, *removed)) - {context.me}


def separated_neighbours(facts: FactIndex, me: PeerName) -> list[PeerName]:
    """Return the peers of this host's links that are certainly in a separated group. O(links + targets).

    The link to a neighbour is normally held for a minute after its connection closes. These will not come back.
    """
    if not facts.has(ForgottenRecord):
        return []
    commands = _commands(facts)
    forgotten = frozenset((writer, peer) for writer, peer, _ in commands)
    pairs: list[Pair] = []
    for writer, peer in OrderedSet(_targets(facts)):
        if peer is not None:
            pairs.append((writer, peer))
        else:
            # A DNS name may resolve to any neighbour.
            pairs += ((writer, other) for other in _linked(facts, writer) if (writer, other) not in forgotten)
    separated = _union(_Groups(pairs).opposite(me, commands))
    return [peer for peer in _linked(facts, me) if peer in separated]


def _commands(facts: FactIndex) -> list[_Forgetting]:
    return [
        _Forgetting(writer, read_forgotten_key(key), record.separates)
        for writer, key, record in facts.all(ForgottenRecord)
    ]


def _targets(facts: FactIndex) -> Iterator[tuple[PeerName, PeerName | None]]:
    """Yield each host with each peer that may be at one of its targets, or with None if no peer is known there."""
    peers_at: dict[str, OrderedSet[PeerName]] = {}
    for peer, _, record in facts.all(PeerRecord):
        peers_at.setdefault(record.nickname, OrderedSet()).add(peer)
    for key, host in OrderedSet((key, link.address.rpartition(":")[0]) for _, key, link in facts.all(LinkRecord)):
        peers_at.setdefault(host.strip("[]"), OrderedSet()).add(read_link_key(key))
    for _, _, addresses in facts.all(LastAddresses):
        for peer, last in read_last_addresses(addresses).items():
            peers_at.setdefault(last.target.host, OrderedSet((peer,)))
    for writer, _, target in facts.all(TargetRecord):
        address = parse_address(target.name)
        if facts.incarnation(PeerName(target.found_peer)) is not None:
            yield writer, PeerName(target.found_peer)
        elif address is not None and address.host in peers_at:
            yield from ((writer, peer) for peer in peers_at[address.host])
        else:
            yield writer, None


def _linked(facts: FactIndex, peer: PeerName) -> list[PeerName]:
    return [read_link_key(key) for key, _ in facts.of(peer, LinkRecord)]


def _union(sets: Iterable[Peers]) -> Peers:
    return frozenset[PeerName]().union(*sets)
