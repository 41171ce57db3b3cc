"""Reads and writes the `SeparationRecord` that is in force. Any host may replace it, with a higher number.

The record describes the network, not its writer. So if it vanishes, because its writer is restored from a backup or
purged, the hosts that have seen it publish it again. Otherwise an older record would come back into force.
"""

from collections.abc import Iterable

from core.context import Context
from core.facts.derived import Memo
from core.facts.keys import separation_key
from core.facts.types import SeparationRecord, put
from core.mesh.connections.sides import Peers, Sides, normalised
from core.types import PeerName
from crdt.fact import FACT_BODY_SIZE_MAX, SEQ_MAX, size_of

NO_RECORD = SeparationRecord(0, ())


class StoredSides:
    """The newest record that this agent has seen."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._newest = NO_RECORD
        self._published = Memo(context.facts, self._read_published)
        self._sides = Memo(context.facts, _sides_of)

    @property
    def exists(self) -> bool:
        """Whether any host has ever stored sides."""
        return self._read() != NO_RECORD

    def get(self) -> Sides:
        """Return the sides in force."""
        return self._sides(self._read())

    def replace(self, sides: Iterable[Peers]) -> bool:
        """Store other sides, without the hosts that were purged. Return False if there is no room for them."""
        is_purged = self._context.is_purged
        remaining = normalised(frozenset(peer for peer in sorted(side) if not is_purged(peer)) for side in sides)
        texts = tuple(" ".join(sorted(side)) for side in remaining)
        return self._write(SeparationRecord(self._read().number + 1, texts))

    def restore_if_lost(self) -> None:
        """Publish the record in force if no host does any more."""
        if self.exists and self._newest not in self._published():
            self._write(self._newest)

    def _read(self) -> SeparationRecord:
        self._newest = max((self._newest, *self._published()), key=_rank)
        return self._newest

    def _read_published(self) -> list[SeparationRecord]:
        return [record for _, _, record in self._context.facts.all(SeparationRecord)]

    def _write(self, record: SeparationRecord) -> bool:
        if record.number >= SEQ_MAX:
            return False
        change = put(separation_key(), record)
        fits = size_of(change) <= min(FACT_BODY_SIZE_MAX, self._context.room)
        if fits:
            self._context.write(change)
        return fits


def _sides_of(record: SeparationRecord) -> Sides:
    return normalised(frozenset(map(PeerName, side.split())) for side in record.sides)


def _rank(record: SeparationRecord) -> tuple[int, int, tuple[str, ...]]:
    """Of concurrent records, that with the fewest sides wins: when in doubt, hosts stay together."""
    return record.number, -len(record.sides), record.sides
