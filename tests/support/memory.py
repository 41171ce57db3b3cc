"""Measures how much an object holds, for tests of leaks."""

import gc
import sys
from collections import Counter, deque
from types import FunctionType, ModuleType


def held_size(root: object) -> int:
    """Return the bytes of all objects that can be reached from one, without code and classes."""
    seen: dict[int, object] = {}
    pending = [root]
    while pending:
        item = pending.pop()
        if id(item) not in seen and not isinstance(item, type | ModuleType | FunctionType):
            seen[id(item)] = item
            pending += gc.get_referents(item)
    return sum(map(sys.getsizeof, seen.values()))


def entry_counts(root: object) -> Counter[str]:
    """Return the entries of all collections that can be reached from an object.

    They are counted by the attribute of `core` or `crdt` through which each was first reached, as in `Leases._sorted`.
    """
    counts: Counter[str] = Counter()
    seen: dict[int, object] = {}
    pending: deque[tuple[object, str]] = deque([(root, "root")])
    while pending:
        item, name = pending.popleft()
        if id(item) in seen or isinstance(item, type | ModuleType | FunctionType):
            continue
        seen[id(item)] = item
        if isinstance(item, dict | list | set | frozenset | tuple | deque):
            counts[name] += len(item)
        if hasattr(item, "__dict__") and type(item).__module__.partition(".")[0] in ("core", "crdt"):
            pending += ((value, f"{type(item).__name__}.{key}") for key, value in vars(item).items())
        pending += ((value, name) for value in _contents(item))
    return counts


def _contents(item: object) -> list[object]:
    """Return what an object refers to, except for its attribute dictionary."""
    return [value for value in gc.get_referents(item) if value is not getattr(item, "__dict__", None)]
