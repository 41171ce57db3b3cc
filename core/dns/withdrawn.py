"""Remembers removed DNS records, so that a host that is recovering its lost state does not restore them.

A host that has lost its saved state receives its earlier DNS records from its peers, and publishes the records again
(`core.membership.incarnations`). A record that is removed during this recovery leaves a tombstone here, and is not
published again.

Tombstones are kept in memory only, so a crash loses them. That is safe for both kinds of removal:
- A user's removal is acknowledged only after recovery, when no earlier record can arrive any more.
- If a crash brings back the records of an exited container, the container's exit is reported again.
"""

from core.dns.records import Record, Selection
from core.ordered_set import OrderedSet

SELECTIONS_MAX = 1_024
"""The newest ones are kept. Few removals come between a start and the first neighbour's facts."""


class Withdrawn:
    """The selections that were removed."""

    def __init__(self) -> None:
        self._latest: OrderedSet[Selection] = OrderedSet()
        self._by_container: dict[str, OrderedSet[Selection]] = {}

    def add(self, selection: Selection) -> None:
        """Remember a selection, and forget the oldest one if there are too many."""
        if selection in self._latest:
            return
        if len(self._latest) >= SELECTIONS_MAX:
            oldest = next(iter(self._latest))
            self._latest.remove(oldest)
            others = self._by_container[oldest.container]
            others.remove(oldest)
            if not others:
                del self._by_container[oldest.container]
        self._latest.add(selection)
        self._by_container.setdefault(selection.container, OrderedSet()).add(selection)

    def has(self, record: Record) -> bool:
        """Return whether a fact of a previous incarnation was removed."""
        containers = (record.container, "")
        return any(
            selection.has(record)
            for container_id in containers
            for selection in self._by_container.get(container_id, ())
        )
