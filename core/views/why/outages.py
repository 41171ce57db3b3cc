"""Finds the periods in which this host had no route to a peer, by replaying the links in its history.

The rule is that of `core.mesh.routing.topology`: a route needs links that both ends report as established. So the
outages of a relayed peer are found too, and those of earlier runs of the agent. Times are on this host's wall clock.
"""

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, replace
from itertools import groupby, pairwise

from core.facts.keys import LINK_PREFIX, read_link_key
from core.facts.types import LinkRecord, parse
from core.ordered_set import OrderedSet
from core.types import PeerName
from core.views.why.history import HistoryFact


@dataclass(frozen=True, slots=True)
class Outage:
    """A period without a route."""

    start_ms: int | None
    """None if the history does not show it."""
    end_ms: int | None = None
    """None if the history does not show it."""


def find_outages(history: Iterable[HistoryFact], me: PeerName, peer: PeerName) -> list[Outage]:
    """Return the outages, oldest first. The time before a new peer's first route is none."""
    route, outages = _Route(me, peer), list[Outage]()
    # The facts of one commit or snapshot take effect together.
    for at_ms, group in groupby(history, key=lambda entry: entry.at_ms):
        entries, was_up = list(group), route.is_up
        route.apply(entries)
        if was_up and not route.is_up:
            outages.append(Outage(at_ms))
        elif route.is_up and not was_up and outages:
            outages[-1] = replace(outages[-1], end_ms=at_ms)
        elif not route.is_up and not outages and any(it.is_older and it.origin.peer == peer for it in entries):
            outages.append(Outage(None))
    return outages


class _Route:
    """A route between two hosts, while links come and go.

    A large network's history has many thousands of changes, so the graph is searched only after one that can matter.
    """

    def __init__(self, source: PeerName, target: PeerName) -> None:
        self._source, self._target = source, target
        self._incarnations: dict[PeerName, int] = {}
        self._established: dict[PeerName, OrderedSet[PeerName]] = {}
        """By writer: the other ends of the links that it reports as established."""
        self._parents = {source: source}
        """The hosts that the last search has reached, each with the previous host on its route."""

    @property
    def is_up(self) -> bool:
        return self._target in self._parents

    def apply(self, entries: Iterable[HistoryFact]) -> None:
        """Apply facts, and search again if they break the route or may complete one."""
        added = [link for entry in entries if (link := self._apply(entry)) is not None]
        if self.is_up:
            is_outdated = not all(self._is_linked(*link) for link in pairwise(self._hosts()))
        else:
            is_outdated = any((one in self._parents) != (other in self._parents) for one, other in added)
        if is_outdated:
            self._search()

    def _apply(self, entry: HistoryFact) -> tuple[PeerName, PeerName] | None:
        """Apply one fact; return the link that it completes, if any."""
        writer, incarnation, fact = PeerName(entry.origin.peer), entry.origin.incarnation, entry.fact
        if incarnation > self._incarnations.get(writer, -1):
            self._incarnations[writer], self._established[writer] = incarnation, OrderedSet()
        if incarnation < self._incarnations[writer] or not fact.key.startswith(LINK_PREFIX):
            return None
        other, link = read_link_key(fact.key), None if fact.body is None else parse(fact.kind, fact.body)
        if isinstance(link, LinkRecord) and link.established:
            self._established[writer].add(other)
        else:
            self._established[writer].discard(other)
        return (writer, other) if self._is_linked(writer, other) else None

    def _is_linked(self, one: PeerName, other: PeerName) -> bool:
        return other in self._established.get(one, ()) and one in self._established.get(other, ())

    def _hosts(self) -> list[PeerName]:
        """Return the hosts of the route, from the target to the source."""
        hosts = [self._target]
        while hosts[-1] != self._source:
            hosts.append(self._parents[hosts[-1]])
        return hosts

    def _search(self) -> None:
        self._parents, queue = {self._source: self._source}, deque([self._source])
        while queue and not self.is_up:
            host = queue.popleft()
            for other in self._established.get(host, ()):
                if other not in self._parents and self._is_linked(host, other):
                    self._parents[other] = host
                    queue.append(other)
