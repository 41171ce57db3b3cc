"""A value that any host may write: a multi-value register whose causal history has a fixed size.

Each host holds at most one `Write` of a register in its stream. A write has an ID, and lists the IDs that it has seen.
The writes that no other has seen are the heads. Among them, a change beats a removal, and then the highest ID wins.
Heads with other values than the winner's are a conflict, which lasts until a write has seen them all.

An ID follows the wall clock, but always exceeds the IDs that its write has seen. A wrong clock can therefore change
which of two concurrent changes wins, and nothing else. IDs name no host, so they stay valid in copies and backups.

`crdt.register_storage` decides which writes a host must keep, and `crdt.register_history` stores their histories.

A counter per host (a version vector) would grow with every departed host, and a restored host would reuse its numbers.
To stay small, a write lists only the highest IDs that it has seen, and counts all lower ones as seen. A host deletes
its own write once another write has seen it and everything before it.

Source: the multi-value register (Shapiro et al., 2011); hybrid logical clocks (Kulkarni et al., 2014).
"""

import zlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

REMOVAL = ""
"""The value of a removal."""
SEEN_MAX = 32
"""The IDs that a write lists. Older ones fall below its floor."""
TICK_MS = 100
"""The resolution of the time in an ID."""
TAG_BITS = 16
"""The low bits of an ID, which distinguish the writes of one tick."""
CLOCK_MAX = 1 << 36
"""The last tick that a clock can give, in the year 2187. IDs thus stay below 2^53, which JSON represents exactly."""


@dataclass(frozen=True, slots=True)
class Write:
    """One value, and what its writer knew."""

    value: str
    id: int
    """The same in all copies."""
    revision: int
    """At least the ID. It orders the copies, and is all that versions without histories read."""
    seen: tuple[int, ...] = ()
    """The IDs above the floor that it has seen, ascending."""
    floor: int = 0
    """All IDs up to this one count as seen."""
    has_history: bool = True
    """False if the writer has not said what it has seen."""

    def has_seen(self, number: int) -> bool:
        return number <= self.floor or number in self.seen

    def includes(self, other: Write) -> bool:
        """Return whether this write is or has seen another, and has seen all that the other has."""
        is_known = self.has_seen(other.id) or (self.id, self.value) == (other.id, other.value)
        return is_known and other.floor <= self.floor and all(map(self.has_seen, other.seen))

    def absorbing(self, others: Iterable[Write]) -> Write:
        """Return this write as if it had seen others, whose IDs must not be higher."""
        writes = (self, *others)
        floor = max(write.floor for write in writes)
        ids = dict.fromkeys(number for write in writes for number in (*write.seen, write.id))
        seen = sorted(number for number in ids if floor < number < self.id)
        if len(seen) > SEEN_MAX:
            floor, *seen = seen[-SEEN_MAX - 1 :]
        return Write(self.value, self.id, max(write.revision for write in writes), tuple(seen), floor)


class Register:
    """The writes of one key, by holder. Every result is independent of the order in which they have arrived."""

    def __init__(self, writes: Mapping[str, Write]) -> None:
        self.writes = writes
        self.heads = sorted(self._unseen(), key=self._priority, reverse=True)
        """The holders of the writes that no other has seen, with the winner's first. Empty only without writes."""

    @property
    def winner(self) -> Write:
        """The write in force."""
        return self.writes[self.heads[0]]

    @property
    def losers(self) -> list[str]:
        """The holders of the heads whose values differ from the winner's."""
        return [holder for holder in self.heads if self.writes[holder].value != self.winner.value]

    def write(self, value: str, writer: str, wall_ms: int) -> Write:
        """Return a write that replaces all known ones.

        A removal takes the lowest possible tick, so that a concurrent change usually has the higher revision too.
        """
        last = max((write.revision for write in self.writes.values()), default=0) >> TAG_BITS
        tick = last + 1 if value == REMOVAL else max(last + 2, min(wall_ms // TICK_MS, CLOCK_MAX))
        predecessors = [self.writes[holder].id for holder in self.heads]
        tag = zlib.crc32(ascii((value, writer, wall_ms, predecessors)).encode()) % (1 << TAG_BITS)
        number = tick << TAG_BITS | tag
        return Write(value, number, number).absorbing(self.writes.values())

    def rank(self, holder: str) -> tuple[int, str]:
        """Return a holder's position in a total order on which all versions agree."""
        return self.writes[holder].revision, holder

    def _unseen(self) -> Iterable[str]:
        """Yield the heads. Of the writes without a history, the highest has replaced the others."""
        floor = max((write.floor for write in self.writes.values()), default=0)
        seen = dict.fromkeys(number for write in self.writes.values() for number in write.seen)
        without_history = (holder for holder, write in self.writes.items() if not write.has_history)
        highest = max(without_history, key=self.rank, default=None)
        for holder, write in self.writes.items():
            if write.id > floor and write.id not in seen and (write.has_history or holder == highest):
                yield holder

    def _priority(self, holder: str) -> tuple[object, ...]:
        # A write without a history may be an automatic copy, which must not undo a removal.
        write = self.writes[holder]
        return write.has_history, write.value != REMOVAL, write.id, write.value, self.rank(holder)
