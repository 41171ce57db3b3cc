"""Immutable types for facts (replicated records) and for the batches that carry them (deltas), with their size limits.

A fact is one origin's value for one key. An origin is the writer: a host together with its incarnation number. A fact's
sequence number identifies it permanently: an origin never issues two facts with the same number. To guarantee this, a
host writes its facts to disk before it publishes them, and starts a new incarnation if it loses that disk.

Source: Scuttlebutt reconciliation (van Renesse et al., 2008); the chitchat gossip library.
"""

from dataclasses import dataclass
from hashlib import blake2b
from typing import NamedTuple

FACT_BODY_SIZE_MAX = 16 * 1024
"""Bytes. A fact is never split, and a frame holds many."""
KEY_SIZE_MAX = 256
"""Bytes of UTF-8."""
KIND_SIZE_MAX = 32
"""Bytes of UTF-8."""
STREAM_FACTS_MAX = 16_384
"""Facts of one origin. A host runs hundreds of containers, each with a handful of facts."""
STREAM_SIZE_MAX = 1024 * 1024
"""Bytes of keys, kinds and bodies of one origin: a whole stream must fit into one frame."""
STORE_ORIGINS_MAX = 8192
"""Origins that a host accepts from its peers, as a guard against floods: twice as many as a network has hosts."""
SEQ_MAX = 1 << 62
"""Never reached in practice. The limit keeps sequence numbers within a signed 64-bit integer."""
FINGERPRINT_MASK = (1 << 128) - 1


class LimitExceeded(Exception):
    """A write would exceed the limits of this host's stream. Nothing was changed."""


class Origin(NamedTuple):
    """One incarnation of one peer, which is the single writer of one stream.

    Origins are used as keys in nearly every lookup, so this is a tuple: tuples are hashed and compared in C.
    """

    peer: str
    """The peer name, at most 64 bytes. It does not change with the incarnation."""
    incarnation: int
    """Starts at 1, and is incremented when the journal is lost or rolled back."""


class _Weighed:
    """The slot in which `weigh` caches its result. Facts are immutable, so the result stays valid."""

    __slots__ = ("weight",)
    weight: Weight


@dataclass(frozen=True, slots=True)
class Fact(_Weighed):
    """One statement of one origin about one key."""

    seq: int
    """The sequence number within the origin's stream. It starts at 1 and is never reused."""
    key: str
    kind: str
    """The name and version of the body's schema, such as `dns.2`."""
    body: bytes | None
    """None deletes the key."""


@dataclass(frozen=True, slots=True)
class Change:
    """A fact that this host is about to write and that has no sequence number yet."""

    key: str
    kind: str
    body: bytes | None
    """None deletes the key."""


@dataclass(frozen=True, slots=True)
class StreamHead:
    """The version of a stream. Two streams of one origin with equal heads contain the same facts."""

    seq: int
    """The sequence number of the newest fact."""
    floor: int
    """Tombstones with this or a lower sequence number have been discarded."""
    fingerprint: int
    """The sum of the hashes of all its facts, modulo 2**128."""


@dataclass(frozen=True, slots=True)
class Delta:
    """An update for a host that already has the origin's stream up to the sequence number `since`."""

    origin: Origin
    since: int
    """The delta contains every fact newer than this. 0 means that it replaces the whole stream."""
    head: StreamHead
    """The head of the stream once the delta is applied."""
    facts: tuple[Fact, ...]
    """The newest fact for each key, in sequence order."""


class Weight(NamedTuple):
    """One fact's contribution to the fingerprint and the size of its stream."""

    origin: Origin
    """The origin for which the hash was computed."""
    hash: int
    """128 bits, over all fields of the fact and its origin."""
    size: int
    """Bytes that count towards `STREAM_SIZE_MAX`."""


def weigh(origin: Origin, fact: Fact) -> Weight | None:
    """Return a fact's contribution to a stream of this origin, or None if the fact exceeds a limit.

    The result is cached on the fact, because it is needed again when the fact is replaced and by every store that
    shares the object.
    """
    try:
        weight: Weight = fact.weight
    except AttributeError:
        if not is_within_limits(fact):
            return None
    else:
        if weight.origin == origin:
            return weight
    weight = Weight(origin, _hash_of(origin, fact), size_of(fact))
    object.__setattr__(fact, "weight", weight)
    return weight


def size_of(fact: Fact | Change) -> int:
    """Return the bytes of a fact that count towards `STREAM_SIZE_MAX`."""
    weight: Weight | None = getattr(fact, "weight", None)
    if weight is not None:
        return weight.size
    return _byte_size(fact.key) + _byte_size(fact.kind) + len(fact.body or b"")


def is_within_limits(fact: Fact | Change) -> bool:
    """Return whether key, kind and body are within their size limits."""
    return (
        0 < _byte_size(fact.key) <= KEY_SIZE_MAX
        and 0 < _byte_size(fact.kind) <= KIND_SIZE_MAX
        and len(fact.body or b"") <= FACT_BODY_SIZE_MAX
        and "\0" not in fact.key
        and "\0" not in fact.kind
    )


def _hash_of(origin: Origin, fact: Fact) -> int:
    head = f"{origin.peer}\0{origin.incarnation}\0{fact.seq}\0{fact.key}\0{fact.kind}\0".encode()
    body = b"-" if fact.body is None else b"+" + fact.body
    return int.from_bytes(blake2b(head + body, digest_size=16).digest(), "big")


def _byte_size(text: str) -> int:
    # Nearly every key is ASCII, whose size is known without encoding it.
    return len(text) if text.isascii() else len(text.encode("utf-8", "surrogatepass"))
