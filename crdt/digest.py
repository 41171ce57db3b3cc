"""A compact summary of a store for anti-entropy: two hosts compare digests to find the streams that differ.

A store holds one stream (a log of replicated records) per writing host. Each stream is assigned to one of 64 buckets by
a hash of its writer's ID. A bucket is the 64-bit sum of its streams' checksums, and the root is a hash over all
buckets. Barring hash collisions, equal digests imply equal stores.

The store updates its digest incrementally whenever a stream changes, in constant time.

Source: Dynamo's anti-entropy trees (DeCandia et al., 2007), reduced to two levels.
"""

from collections.abc import Sequence
from functools import lru_cache
from hashlib import blake2b
from struct import Struct

from crdt.fact import STORE_ORIGINS_MAX, Origin

BUCKET_COUNT = 64
_MASK = (1 << 64) - 1
_PACKING = Struct(f">{BUCKET_COUNT}Q")


class Digest:
    """The buckets of one store."""

    __slots__ = ("_buckets",)

    def __init__(self, buckets: Sequence[int] = (0,) * BUCKET_COUNT) -> None:
        self._buckets = list(buckets)

    def change(self, origin: Origin, old: int, new: int) -> None:
        """Replace the checksum of a stream; 0 stands for no stream."""
        bucket = bucket_of(origin)
        self._buckets[bucket] = (self._buckets[bucket] - old + new) & _MASK

    @property
    def buckets(self) -> tuple[int, ...]:
        return tuple(self._buckets)

    @property
    def root(self) -> int:
        """A 128-bit hash over all buckets."""
        return int.from_bytes(blake2b(_PACKING.pack(*self._buckets), digest_size=16).digest(), "big")

    def differing(self, buckets: Sequence[int]) -> tuple[int, ...]:
        """Return the indices of buckets in which another store differs."""
        return tuple(i for i, value in enumerate(self._buckets) if i >= len(buckets) or buckets[i] != value)

    def copy(self) -> Digest:
        return Digest(self._buckets)


@lru_cache(STORE_ORIGINS_MAX)
def bucket_of(origin: Origin) -> int:
    """Return the index of an origin's bucket, the same on every host."""
    return blake2b(f"{origin.peer}\0{origin.incarnation}".encode(), digest_size=1).digest()[0] % BUCKET_COUNT
