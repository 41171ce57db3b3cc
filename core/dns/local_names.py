"""An index of this host's own DNS records, by container and by name.

`core.dns.registry` queries it. It is updated incrementally from the replicated state (`core.facts.index`).
"""

from __future__ import annotations

from core.context import Context
from core.defaults import COPIED_RECORDS
from core.dns.fqdn import key_of
from core.dns.records import KINDS, Record, Selection, record_of
from core.ordered_set import OrderedSet


class LocalNames:
    """The DNS facts in this host's own stream."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._changed_keys = context.facts.watch_keys(KINDS)
        self._records: dict[str, Record] = {}
        self._by_container: dict[str, OrderedSet[str]] = {}
        self._by_name: dict[str, OrderedSet[str]] = {}

    @property
    def count(self) -> int:
        """The number of facts, without the records that a migration has copied from other hosts."""
        self.refresh()
        return len(self._records) - len(self._by_container.get(COPIED_RECORDS, ()))

    def find(self, selection: Selection) -> tuple[tuple[str, Record], ...]:
        """Return key and body of the selected facts, by key.

        O(facts of the selected container, or else of the name).
        """
        self.refresh()
        if selection.container:
            keys = self._by_container.get(selection.container, OrderedSet())
        elif selection.name:
            keys = self._by_name.get(selection.name, OrderedSet())
        else:
            keys = OrderedSet(self._records)
        return tuple((key, self._records[key]) for key in sorted(keys) if selection.has(self._records[key]))

    def refresh(self) -> None:
        """Process changed facts. Call it often, because changes on other hosts also accumulate until then."""
        facts, me = self._context.facts, self._context.me
        for key in self._changed_keys.get(me, ()):
            old, record = self._records.pop(key, None), record_of(facts, me, key)
            if old is not None:
                _drop(self._by_container, old.container, key)
                _drop(self._by_name, key_of(old.name), key)
            if record is not None:
                self._records[key] = record
                self._by_container.setdefault(record.container, OrderedSet()).add(key)
                self._by_name.setdefault(key_of(record.name), OrderedSet()).add(key)
        self._changed_keys.clear()


def _drop(index: dict[str, OrderedSet[str]], value: str, key: str) -> None:
    index[value].remove(key)
    if not index[value]:
        del index[value]
