"""Stores the history of a register's write (`crdt.register`) in a record, and reads it back.

A stored record without a history reads as a write that has seen every lower revision.
"""

from itertools import pairwise

from crdt.register import SEEN_MAX, Write


def history_of(write: Write) -> tuple[int, ...]:
    """Return the field that a record has beside its revision: the floor, the IDs seen, and the write's own ID."""
    return (write.floor, *write.seen, write.id) if write.has_history else ()


def write_of(value: str, revision: int, history: tuple[int, ...] = ()) -> Write:
    """Read an untrusted record. An invalid history counts as none."""
    is_ascending = all(low < high for low, high in pairwise((-1, *history, revision + 1)))
    if not (is_ascending and 2 <= len(history) <= SEEN_MAX + 2):
        return Write(value, revision, revision, floor=revision - 1, has_history=False)
    floor, *seen, number = history
    return Write(value, number, revision, tuple(seen), floor)
