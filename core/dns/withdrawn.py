"""Tombstones for DNS records that were removed while peers may still send facts of this host's previous incarnations.

When such facts arrive, the replica copies them into the new stream unless they match a tombstone. Tombstones are kept
in memory only. This is safe, because a removal is acknowledged only once no older facts can arrive, and if an exited
container's attachment reappears after a crash, its exit is reported again.
"""

from __future__ import annotations

from core.dns.records import Record, Selection

SELECTIONS_MAX = 1_024
"""The newest ones are kept. Few removals come between a start and the first neighbour's facts."""


class Withdrawn:
    """The selections that were removed."""

    def __init__(self) -> None:
        self._latest: dict[Selection, None] = {}
        self._by_container: dict[str, dict[Selection, None]] = {}

    def add(self, selection: Selection) -> None:
        """Remember a selection, and forget the oldest one if there are too many."""
        if selection in self._latest:
            return
        if len(self._latest) >= SELECTIONS_MAX:
            oldest = next(iter(self._latest))
            del self._latest[oldest]
            others = self._by_container[oldest.container]
            del others[oldest]
            if not others:
                del self._by_container[oldest.container]
        self._latest[selection] = None
        self._by_container.setdefault(selection.container, {})[selection] = None

    def has(self, record: Record) -> bool:
        """Return whether a fact of a previous incarnation was removed."""
        containers = (record.container, "")
        return any(
            selection.has(record)
            for container_id in containers
            for selection in self._by_container.get(container_id, ())
        )
