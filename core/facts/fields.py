"""Converts the fields of facts (replicated records) to and from MessagePack values, by their type annotations.

The input comes from peers and is untrusted: readers never raise, and return None for a value of the wrong type.
"""

from collections.abc import Callable
from typing import Any

from core.facts.causes import Reason, reason_of
from core.types import cidr_of

type Cidrs = tuple[str, ...]
"""Addresses with prefix lengths, as text that `cidr_of` can read."""


def stored(value: Any) -> Any:
    """Return the MessagePack value of a field. Large integers become bytes, because 64 bits are too few for IPv6."""
    if isinstance(value, int):
        return value.to_bytes(17, "big") if value >= 1 << 63 else value
    return value.stored if isinstance(value, Reason) else value


def _read_int(value: Any) -> int | None:
    if isinstance(value, bytes) and len(value) == 17:
        return int.from_bytes(value, "big")
    return value if isinstance(value, int) and not isinstance(value, bool) else None


def _read_str(value: Any) -> str | None:
    return value if isinstance(value, str) else None


def _read_reason(value: Any) -> Reason | None:
    return reason_of(value) if isinstance(value, str) else None


def _read_bool(value: Any) -> bool | None:
    return value if isinstance(value, bool) else None


def _read_texts(value: Any) -> tuple[str, ...] | None:
    return tuple(value) if isinstance(value, list | tuple) and all(isinstance(item, str) for item in value) else None


def _read_cidrs(value: Any) -> Cidrs | None:
    texts = _read_texts(value)
    try:
        for text in texts or ():
            cidr_of(text)
    except ValueError:
        return None
    return texts


def _read_numbers(value: Any) -> tuple[int, ...] | None:
    return tuple(value) if isinstance(value, list | tuple) and all(isinstance(item, int) for item in value) else None


READERS: dict[object, Callable[[Any], Any]] = {
    int: _read_int,
    str: _read_str,
    bool: _read_bool,
    bytes: lambda value: value if isinstance(value, bytes) else None,
    tuple[str, ...]: _read_texts,
    tuple[int, ...]: _read_numbers,
    Cidrs: _read_cidrs,
    Reason: _read_reason,
}
"""Readers by the type of a field."""
