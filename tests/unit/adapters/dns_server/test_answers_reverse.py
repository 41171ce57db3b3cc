"""Reverse lookups return the first name of an address, while names are added and removed."""

from hypothesis import given, settings
from hypothesis import strategies as st

from adapters.dns_server.answers import SLACK, Entry, Reverse

ADDRESS = bytes(16)
STEPS = st.lists(st.tuples(st.integers(0, 5), st.integers(0, 1)), min_size=4 * SLACK, max_size=8 * SLACK)


@settings(max_examples=25)
@given(STEPS)
def test_reverse_index_returns_the_lowest_ranked_remaining_name(steps: list[tuple[int, int]]) -> None:
    reverse, entries = Reverse(), dict[str, Entry]()
    for number, rank in steps:
        key = f"{number}.weave.local."
        if key in entries:
            del entries[key]
            first = reverse.remove(ADDRESS, key)
        else:
            entries[key] = (rank, key, key, 1)
            first = reverse.add(ADDRESS, entries[key])
        assert first == min(entries.values(), default=None)
