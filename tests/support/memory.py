"""Measures how much an object holds, for tests of leaks."""

from __future__ import annotations

import gc
import sys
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
