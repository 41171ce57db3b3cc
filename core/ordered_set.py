"""`OrderedSet`, a set that iterates in insertion order.

The order of a built-in `set` depends on hashes, which differ between processes, so iterating over one would make runs
of the simulator differ.
"""

from collections.abc import Iterable


class OrderedSet[T](dict[T, None]):
    """A mutable set in insertion order. Adding an item again keeps its position, and equality ignores the order.

    The items are the keys of a dictionary, so that `in`, `len` and iteration run in C.
    """

    __slots__ = ()

    def __init__(self, items: Iterable[T] = ()) -> None:
        if items:
            self.add_all(items)

    def __repr__(self) -> str:
        return f"OrderedSet({list(self)!r})"

    def add(self, item: T) -> None:
        """Add an item."""
        self[item] = None

    def add_all(self, items: Iterable[T]) -> None:
        """Add several items."""
        self.update(dict.fromkeys(items))

    def discard(self, item: T) -> None:
        """Remove an item if it is present."""
        self.pop(item, None)

    def remove(self, item: T) -> None:
        """Remove an item. Raises: KeyError."""
        del self[item]

    def copy(self) -> OrderedSet[T]:
        """Return a shallow copy."""
        return OrderedSet(self)
