"""The groups that hosts form through their connection targets, on which the effect of `weave forget` depends."""

from collections.abc import Collection

Pair = tuple[int, int]


def group_of(host: int, pairs: Collection[Pair]) -> list[int]:
    """Return the hosts that pairs join to one host, directly or transitively, including that host."""
    group = [host]
    for member in group:
        for pair in pairs:
            if member in pair:
                group += [end for end in pair if end not in group]
    return group
