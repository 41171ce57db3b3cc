"""Describes for `weave why web db:5432` how the hosts at the two ends are connected."""

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import pairwise

from core.health.link_quality import loss_text
from core.ordered_set import OrderedSet
from core.types import PeerName
from core.views.paths.obstacles import Path
from core.views.routes import Relays, Routes
from core.views.status import Status
from core.wording.lists import first_items
from core.wording.peer_names import PeerLabels

LINES_MAX = 5
"""The limit of relayed routes, and of lossy links, that are named for the replicas of one target."""
HOSTS_MAX = 32
"""The limit of target hosts whose routes are followed. Each needs the forwarding tables of a few hosts."""


@dataclass(frozen=True, slots=True)
class RouteNotes:
    """Lines of an explanation."""

    relays: list[str]
    losses: list[str]
    """Only this host's own links can be among them, because link quality is not replicated."""


class HostRoutes:
    """The routes of one status, for any number of queries."""

    def __init__(self, status: Status, labels: PeerLabels) -> None:
        self._routes = Routes(status)
        self._quality = status.link_quality
        self._labels = labels

    def notes(self, paths: Iterable[Path]) -> RouteNotes:
        """Return the relays of some paths, and the links on their routes that keep losing packets."""
        pairs = list(OrderedSet((path.source.peer, path.target.peer) for path in paths if path.target.interfaces))
        relay_lines: list[str] = []
        neighbours: OrderedSet[PeerName] = OrderedSet()
        for source, target in pairs[:HOSTS_MAX]:
            outward, back = self._routes.relays(source, target), self._routes.relays(target, source)
            if outward is None or back is None:
                continue
            if outward:
                relay_lines.append(self._relay_line(source, target, outward, back))
            neighbours.add_all(self._own_neighbours((source, *outward, target, *back, source)))
        relay_lines = first_items(relay_lines, LINES_MAX, "relayed routes that are not shown: {}")
        if unchecked := len(pairs[HOSTS_MAX:]):
            relay_lines.append(f"hosts whose routes were not checked: {unchecked}")
        loss_lines = [line for neighbour in neighbours if (line := self._loss_line(neighbour))]
        return RouteNotes(relay_lines, first_items(loss_lines, LINES_MAX, "lossy links that are not shown: {}"))

    def _relay_line(self, source: PeerName, target: PeerName, outward: Relays, back: Relays) -> str:
        line = f"traffic from {self._labels.of(source)} to {self._labels.of(target)} is relayed through "
        line += self._in_order(outward)
        return line if back == outward[::-1] else f"{line}, and replies through {self._in_order(back)}"

    def _in_order(self, relays: Relays) -> str:
        return ", then ".join(map(self._labels.of, relays))

    def _own_neighbours(self, round_trip: tuple[PeerName, ...]) -> list[PeerName]:
        """Return the other ends of this host's links on a round trip."""
        me = self._routes.me
        own_links = (link for link in pairwise(round_trip) if me in link)
        return [end for link in own_links for end in link if end != me]

    def _loss_line(self, neighbour: PeerName) -> str:
        quality = self._quality.get(neighbour)
        if quality is None or not quality.is_loss_lasting:
            return ""
        link = f"the link between {self._labels.of(self._routes.me)} and {self._labels.of(neighbour)}"
        return f"{link} keeps losing packets: {loss_text(quality)} of round trips; see 'weave doctor'"
