"""Divides hosts into sides, and joins sides again. These are pure functions of sets of peer names.

A group is a set of hosts that have each other as targets, directly or through others. A side consists of whole groups,
and does not reconnect to the other sides.
"""

from collections.abc import Iterable, Sequence

from core.types import PeerName

Pair = tuple[PeerName, PeerName]
Peers = frozenset[PeerName]
Sides = tuple[Peers, ...]
"""Disjoint sets of hosts; empty if all hosts are together."""


class Groups:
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


def divided(hosts: Peers, groups: Groups, cuts: Sequence[Pair]) -> Sides:
    """Return sides that part the two hosts of each cut, which is a host and a peer of another group that it forgot.

    Groups share a side unless a cut is between them, so that several hosts can leave a server together. Groups without
    a cut stay with a forgotten host. The order of the cuts does not matter, so concurrent commands agree.
    """
    both_ways = sorted((*cuts, *((peer, writer) for writer, peer in cuts)))
    sides: list[Peers] = []
    pending = sorted((peer for _, peer in cuts), reverse=True)
    while pending:
        group = (groups.of(pending.pop()) & hosts) - union(sides)
        if group:
            opponents = [other for member, other in both_ways if member in group]
            _add_to_first_side_without(sides, group, opponents)
            pending += opponents
    leaving = sides[1:]
    return normalised((hosts - union(leaving), *leaving))


def joined(sides: Sides, pairs: Iterable[Pair]) -> Sides:
    """Return the sides after the two hosts of each pair were put together. That also adds hosts without a side."""
    within_sides = [(members[0], peer) for members in map(sorted, sides) for peer in members]
    groups = Groups((*within_sides, *pairs))
    return normalised(groups.of(min(side)) for side in sides)


def normalised(sides: Iterable[Peers]) -> Sides:
    """Return the distinct sides in a fixed order. A single side is no separation."""
    distinct = sorted(dict.fromkeys(filter(None, sides)), key=sorted)
    return tuple(distinct) if len(distinct) > 1 else ()


def separated_from(host: PeerName, sides: Sides, reached: Peers) -> Peers:
    """Return the hosts on the other sides. A new host, which has no side yet, keeps to those that it reaches."""
    ours = frozenset((host,)) if host in union(sides) else reached
    return union(side for side in sides if side.isdisjoint(ours))


def are_apart(pair: Pair, sides: Sides) -> bool:
    """Return whether two hosts are on different sides."""
    return sum(not side.isdisjoint(pair) for side in sides) > 1


def union(sets: Iterable[Peers]) -> Peers:
    """Return the hosts that are in any of the sets."""
    return frozenset[PeerName]().union(*sets)


def _add_to_first_side_without(sides: list[Peers], group: Peers, opponents: Sequence[PeerName]) -> None:
    for index, side in enumerate(sides):
        if side.isdisjoint(opponents):
            sides[index] = side | group
            return
    sides.append(group)
