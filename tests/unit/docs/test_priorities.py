"""Checks the figures and the table in the header of `core/facts/priorities.py` against its code."""

from core.facts import priorities
from crdt.fact import STREAM_SIZE_MAX

HEADER = priorities.__doc__ or ""


def test_the_header_states_the_size_of_a_stream_and_when_facts_are_evicted() -> None:
    assert f"stream holds {STREAM_SIZE_MAX // 1024:,} KiB" in HEADER
    assert f"less than {priorities.EVICTION_SIZE // 1024} KiB are free" in HEADER


def test_the_header_lists_every_priority_in_order() -> None:
    _, _, *rows = (line for line in HEADER.splitlines() if line.startswith("|"))
    assert rows == [
        f"| {priority.description} | {priority.reserved_size // 1024} | {'Yes' if priority.is_evictable else 'No'} |"
        for priority in priorities.Priority
    ]
