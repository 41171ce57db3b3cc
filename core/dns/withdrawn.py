"""Remembers removed DNS records, so that a host that is recovering its lost state does not restore them.

After a host has lost its saved state, its peers send it the records that it had published, and it publishes them again
(`core.membership.incarnations`). A record that is removed in the meantime leaves a tombstone here, and is skipped.
Tombstones are kept in memory only. This is safe, because a removal is acknowledged only once no older records can
arrive, and if an exited container's attachment reappears after a crash, its exit is reported again.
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
