"""Computes stable IDs for the entries of the network policy eBPF maps, by hashing their contents.

An ID names either the policies that apply to a container, or a group of addresses that all rules treat alike
(`core.kernel.policy_objects`). It is the same in every run and on every host. The hash covers a value's `repr`, so
renaming a hashed Python class or field changes the IDs.
"""

from hashlib import blake2b

from core.kernel.policy_objects import RESERVED_IDS


def digest(content: object, size_bytes: int = 8) -> int:
    """Return a non-zero hash of a value whose `repr` describes it completely."""
    return int.from_bytes(blake2b(repr(content).encode(), digest_size=size_bytes).digest(), "big") or 1


def peer_digest(peer: object) -> int:
    """Return the hash of a rule's peer. The result is cached."""
    cached = _DIGESTS.get(peer)
    if cached is None:
        if len(_DIGESTS) >= _DIGESTS_MAX:
            _DIGESTS.clear()
        cached = _DIGESTS[peer] = digest(peer)
    return cached


_DIGESTS: dict[object, int] = {}
_DIGESTS_MAX = 1 << 16


class Numbers:
    """Assigns 32-bit IDs by content hash. On a collision, the later value is hashed again."""

    def __init__(self) -> None:
        self._contents: dict[int, object] = {}
        self._numbers: dict[object, int] = {}

    def of(self, content: object) -> int:
        """Return the ID of a hashable value."""
        known = self._numbers.get(content)
        if known is not None:
            return known
        number = digest(content, 4)
        while number >= RESERVED_IDS or number in self._contents:
            number = digest((number, content), 4)
        self._contents[number], self._numbers[content] = content, number
        return number

    def forget(self, content: object) -> None:
        """Release the ID of a value that is no longer used."""
        number = self._numbers.pop(content, None)
        if number is not None:
            del self._contents[number]
