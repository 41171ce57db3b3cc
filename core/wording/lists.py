"""Shortens the lists in messages to their first items, followed by "and N more"."""

from collections.abc import Iterable, Sequence

NAMES_MAX = 10
"""The names that `abridged_set` shows."""


def first_items(items: Sequence[str], limit: int, rest: str = "and {} more") -> list[str]:
    """Return up to `limit` items. If there are more, `rest` follows as a last item, with their number in its braces."""
    omitted = len(items) - limit
    if omitted <= 0:
        return list(items)
    return [*items[:limit], rest.format(omitted)]


def abridged(items: Sequence[str], limit: int, *, separator: str = ", ", rest: str = " and {} more") -> str:
    """Join up to `limit` items in their order: `a, b and 3 more`."""
    parts = first_items(items, limit, rest)
    return separator.join(parts[:limit]) + "".join(parts[limit:])


def abridged_set(names: Iterable[str]) -> str:
    """Join the first names in sorted order, each only once."""
    return abridged(sorted(dict.fromkeys(names)), NAMES_MAX)
