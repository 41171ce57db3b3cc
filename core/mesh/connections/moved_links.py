"""Notices that another host sees a neighbour at a new address, although the graph is the same.

Discovery reads the addresses in other hosts' links whenever the graph changes. A link that is replaced before it is
withdrawn, as after a restart of either end, changes no graph. `dial_planner` then reads them again.
"""

from core.facts.index import FactIndex
from core.facts.types import LinkRecord
from core.types import PeerName


class MovedLinks:
    """Compares the links of other hosts with those that discovery has read."""

    def __init__(self, facts: FactIndex, me: PeerName) -> None:
        self._facts = facts
        self._me = me
        self._changed_writers = facts.watch(LinkRecord)
        self._links: dict[PeerName, dict[str, LinkRecord]] = {}

    def remember(self) -> None:
        """Record the present links. O(links)."""
        facts = self._facts
        self._links = {writer: dict(facts.of(writer, LinkRecord)) for writer in facts.peers() if writer != self._me}

    def forget(self) -> None:
        """Compare nothing from now on."""
        self._links = {}

    def take(self) -> bool:
        """Return whether a recorded link has moved. O(links of the hosts that have written one since the last call)."""
        writers = [writer for writer in self._changed_writers if writer in self._links]
        self._changed_writers.clear()
        return any(
            key in self._links[writer] and _location(link) != _location(self._links[writer][key])
            for writer in writers
            for key, link in self._facts.of(writer, LinkRecord)
        )


def _location(link: LinkRecord) -> tuple[str, bool]:
    """The port is left out, because that of an inbound connection is new each time."""
    return link.address.rpartition(":")[0], link.by_shared_subnet
