"""Records which inputs a `Memo` reads, and which of them have changed since (`core.facts.derived`).

An input is a name for some replicated state, such as the facts of one type. Whatever holds that state calls `read` in
its accessors and `change` when it changes. The store belongs to `crdt` and cannot, so code that reads or advances a
stream there does it, with the stream's peer as the name.
"""

from weakref import WeakSet


class Inputs:
    """The versions of the inputs that memos have read."""

    def __init__(self, *, is_fixed: bool = False) -> None:
        self.is_fixed = is_fixed
        """These are the inputs of a snapshot. They never change and threads share them, so nothing is recorded."""
        self.revision = 0
        """Incremented when an input changes that a memo has read."""
        self.versions: dict[object, int] = {}
        """The revision at which each input was first read since its last change."""
        self.reads: dict[object, int] | None = None
        """The versions that the running memo has read; None outside of memos."""
        self.dependents: WeakSet[object] = WeakSet()
        """All memos and indexes, which the simulator compares with fresh values."""

    def read(self, name: object) -> None:
        """Make the running memo, if there is one, depend on an input."""
        if self.reads is not None:
            self.reads[name] = self.versions.setdefault(name, self.revision)

    def change(self, name: object) -> None:
        """Outdate the memos that have read an input."""
        if self.versions.pop(name, None) is not None:
            self.revision += 1
