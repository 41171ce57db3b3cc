"""An index of this host's own DNS records, by container and by name. `core.dns.registry` queries it."""

from core.context import Context
from core.defaults import COPIED_RECORDS
from core.dns.fqdn import key_of
from core.dns.records import KINDS, Record, Selection
from core.facts.derived import Index
from core.types import PeerName


class LocalNames:
    """The DNS facts in this host's own stream."""

    def __init__(self, context: Context) -> None:
        self._me = context.me
        self._index: Index[Selection, Record] = Index(context.facts, KINDS, self._selections_of)

    @property
    def count(self) -> int:
        """The number of facts, without the records that a migration has copied from other hosts."""
        return len(self._index[Selection()]) - len(self._index[Selection(container=COPIED_RECORDS)])

    def find(self, selection: Selection) -> tuple[tuple[str, Record], ...]:
        """Return key and body of the selected facts, by key.

        O(facts of the selected container, or else of the name).
        """
        wider = Selection(container=selection.container) if selection.container else Selection(name=selection.name)
        return tuple((key, record) for (_, key), record in sorted(self._index[wider].items()) if selection.has(record))

    def _selections_of(self, peer: PeerName, _key: str, record: Record) -> tuple[Selection, ...]:
        if peer != self._me:
            return ()
        return Selection(), Selection(container=record.container), Selection(name=key_of(record.name))
