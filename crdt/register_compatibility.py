"""Lets a register (`crdt.register`) share its records with versions up to 0.11.0, which know no histories.

Those versions select the highest revision, and then the highest holder. Their records read as writes that have seen
every lower revision, so an upgrade changes no winner. Where they would select another value than the register does, the
winner is published again with a higher revision. That is done even if all hosts are upgraded, since any may go back.
"""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

from crdt.register import SEEN_MAX, Register, Write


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


def raised_winner(register: Register) -> Write | None:
    """Return the copy of the winner that makes older versions select its value; None if they already do."""
    highest = register.writes[max(register.writes, key=register.rank)]
    if highest.value == register.winner.value:
        return None
    return replace(register.winner, revision=highest.revision + 1, has_history=True)
