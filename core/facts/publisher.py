"""Keeps this host's derived facts equal to what its components declare, as the reconciler does for kernel objects.

A derived fact follows from local state, such as Docker's containers. Its component calls `publish` or `withdraw` as
often as it likes, and never compares, measures the stream or retries. The publisher:

- writes a fact at once if it differs from the published one and its priority has room (`core.facts.priorities`);
- evicts the least important facts when a more important one waits, or when the stream fills up;
- retries the facts that are waiting when there is more room;
- writes all facts again in a new incarnation.

Declarations are kept in memory only. After a restart, the journal's facts remain until their components replace or
withdraw them. Decisions, such as leases and votes, do not belong here: they are written once, with `Context.write`.
"""

from collections.abc import Collection
from dataclasses import replace
from typing import Any, NamedTuple, Protocol

from core.facts.index import FactIndex
from core.facts.priorities import EVICTION_SIZE, Priority
from core.facts.recovery import Recovery, types_with
from core.facts.types import Body, gone, put
from core.ordered_set import OrderedSet
from core.types import PeerName
from crdt.fact import FACT_BODY_SIZE_MAX, Change, size_of

RANKS = {priority: rank for rank, priority in enumerate(Priority)}
EVICTION_ORDER = tuple(priority for priority in reversed(Priority) if priority.is_evictable)


class OwnStream(Protocol):
    """The publisher's interface to this host's stream; see `core.context.Context`."""

    facts: FactIndex
    size_left: int

    @property
    def me(self) -> PeerName:
        """This host's peer name."""

    def room_for(self, priority: Priority) -> int:
        """Return the bytes that new facts of a priority may take."""

    def write(self, change: Change, *, replaced_size: int = 0) -> None:
        """Write a change, which frees the bytes of the fact that it replaces."""


class _Declaration(NamedTuple):
    body: Body
    priority: Priority
    is_inherited: bool


class Publisher:
    """The derived facts that this host wants in its stream."""

    def __init__(self, stream: OwnStream) -> None:
        self._stream = stream
        self._declared: dict[str, _Declaration] = {}
        self._keys: dict[type, OrderedSet[str]] = {kind: OrderedSet() for kind in types_with(Recovery.DERIVED)}
        self._evictable: dict[Priority, OrderedSet[str]] = {priority: OrderedSet() for priority in EVICTION_ORDER}
        self._waiting: dict[str, int] = {}
        """The bytes that each fact needs that did not fit."""
        self._newly_waiting: OrderedSet[str] = OrderedSet()
        """Those of them for which nothing has been evicted yet."""
        self._origin = stream.facts.me
        self._least_room = 0
        """The least room since the waiting facts were last tried. Only more than that is worth another attempt."""
        self.changed: list[str] = []
        """The keys that the publisher has evicted or retried by itself, since the last `reconcile` began."""

    def publish(self, key: str, body: Body, priority: Priority = Priority.HOST, *, is_inherited: bool = False) -> None:
        """Declare a fact until it is withdrawn. A difference in `at_ms` alone is not written.

        `is_inherited` marks a fact from the journal that its source has not confirmed in this run. It is evicted and
        retried like any other, but not written in a new incarnation, because the journal was then out of date.
        """
        declaration = _Declaration(body, priority, is_inherited)
        if self._declared.get(key) == declaration and self._published(key, type(body)) == body:
            return
        assert type(body) in self._keys, f"{type(body).__name__} is not DERIVED in core.facts.recovery"
        self._forget(key)
        self._declared[key] = declaration
        self._keys[type(body)].add(key)
        self._write(key)

    def withdraw(self, key: str, kind: type[Body]) -> None:
        """End a declaration and delete its fact, even one of an earlier run. Does nothing if there is neither."""
        self._forget(key)
        self._delete(key, kind)

    def get[B: Body](self, key: str, kind: type[B]) -> B | None:
        """Return the fact that is declared, whether or not it fits; without a declaration, the published one."""
        declaration = self._declared.get(key)
        if declaration is not None and isinstance(declaration.body, kind):
            return declaration.body
        return self._published(key, kind)

    def all[B: Body](self, kind: type[B]) -> dict[str, B]:
        """Return what `get` returns for all keys of a type. O(those keys)."""
        published = dict(self._stream.facts.of(self._stream.me, kind))
        return published | {key: body for key in self._keys[kind] if (body := self.get(key, kind)) is not None}

    def count(self, kind: type[Body]) -> int:
        """Return how many facts of a type are declared."""
        return len(self._keys[kind])

    def is_waiting(self, key: str) -> bool:
        """Return whether a declared fact is not published as declared, because it does not fit."""
        return key in self._waiting

    def reconcile(self) -> None:
        """Follow changes of the stream. The replica calls this at every event; O(1) while all facts fit."""
        self.changed.clear()
        if self._origin != self._stream.facts.me:
            self._origin = self._stream.facts.me
            self._write_again()
        self.make_room()
        if self._waiting:
            self._make_room_for_newly_waiting()
            room = self._stream.room_for(Priority.HOST)
            has_more_room, self._least_room = room > self._least_room, room
            if has_more_room:
                self._retry()

    def make_room(self, needed_size: int = 0) -> None:
        """Keep room for requests: evict facts as if the stream held `needed_size` more bytes."""
        self._evict_until(EVICTION_SIZE + needed_size, Priority.REQUEST)

    def room_after_eviction(self, priority: Priority) -> int:
        """Return the bytes that new facts of a priority may take if all less important ones give way. O(those)."""
        lower = (keys for other, keys in self._evictable.items() if RANKS[other] > RANKS[priority])
        free_size = self._stream.size_left + sum(self._declared_size(key) for keys in lower for key in keys)
        return max(0, free_size - priority.reserved_size) if self._stream.room_for(Priority.HOST) else 0

    def _make_room_for_newly_waiting(self) -> None:
        keys, self._newly_waiting = self._by_priority(self._newly_waiting), OrderedSet()
        for key in keys:
            if key in self._waiting and self._declared_size(key) <= FACT_BODY_SIZE_MAX:
                priority = self._declared[key].priority
                self._evict_until(priority.reserved_size + self._waiting[key], priority)
                self._retry_one(key)

    def _evict_until(self, free_size: int, for_priority: Priority) -> None:
        """Evict facts of lower priorities until so many bytes are free. Within a priority, the largest go first."""
        stream = self._stream
        for priority, keys in self._evictable.items():
            if stream.size_left >= free_size or RANKS[priority] <= RANKS[for_priority]:
                return
            candidates = sorted(keys, key=self._declared_size)
            while candidates and stream.size_left < free_size:
                key = candidates.pop()
                self._evict(key)
                self.changed.append(key)
                # The needed size is an estimate, so the fact may fit after all.
                self._least_room = 0

    def _write_again(self) -> None:
        for key in self._by_priority(self._declared):
            if self._declared[key].is_inherited:
                self._forget(key)
            else:
                self._write(key)
            self.changed.append(key)

    def _retry(self) -> None:
        for key in self._by_priority(self._waiting):
            self._retry_one(key)
        self._least_room = self._stream.room_for(Priority.HOST)

    def _retry_one(self, key: str) -> None:
        if self._waiting[key] <= self._room_for(key):
            self._write(key)
            if key not in self._waiting:
                self.changed.append(key)

    def _write(self, key: str) -> None:
        """Make the stream hold a declared fact, or else let the fact wait."""
        body, priority, _ = self._declared[key]
        published = self._published(key, type(body))
        if published is None or not _is_unchanged(published, body):
            change = put(key, body)
            replaced_size = 0 if published is None else size_of(put(key, published))
            growth = size_of(change) - replaced_size
            fits = size_of(change) <= FACT_BODY_SIZE_MAX and growth <= self._room_for(key)
            if not fits and priority is not Priority.ESSENTIAL:
                self._leave_out(key, growth)
                return
            self._stream.write(change, replaced_size=replaced_size)
        self._waiting.pop(key, None)
        if priority.is_evictable:
            self._evictable[priority].add(key)

    def _room_for(self, key: str) -> int:
        """Return by how many bytes a fact may grow. Keeping a published fact true matters more than adding one."""
        body, priority, _ = self._declared[key]
        is_new = self._published(key, type(body)) is None
        return self._stream.room_for(priority if is_new else Priority.HOST)

    def _leave_out(self, key: str, growth: int) -> None:
        """Let a fact wait. Its outdated version remains only if its priority is never evicted."""
        self._newly_waiting.add(key)
        if self._declared[key].priority.is_evictable:
            self._evict(key)
        else:
            self._wait(key, growth)

    def _evict(self, key: str) -> None:
        body, priority, _ = self._declared[key]
        self._evictable[priority].discard(key)
        self._delete(key, type(body))
        self._wait(key, self._declared_size(key))

    def _wait(self, key: str, needed_size: int) -> None:
        self._waiting[key] = needed_size
        self._least_room = min(self._least_room, self._stream.room_for(Priority.HOST))

    def _delete(self, key: str, kind: type[Body]) -> None:
        published = self._published(key, kind)
        if published is not None:
            self._stream.write(gone(key, kind), replaced_size=size_of(put(key, published)))

    def _forget(self, key: str) -> None:
        declaration = self._declared.pop(key, None)
        if declaration is None:
            return
        self._keys[type(declaration.body)].remove(key)
        self._waiting.pop(key, None)
        self._newly_waiting.discard(key)
        if declaration.priority.is_evictable:
            self._evictable[declaration.priority].discard(key)

    def _by_priority(self, keys: Collection[str]) -> list[str]:
        return sorted(keys, key=lambda key: RANKS[self._declared[key].priority])

    def _declared_size(self, key: str) -> int:
        return size_of(put(key, self._declared[key].body))

    def _published[B: Body](self, key: str, kind: type[B]) -> B | None:
        return self._stream.facts.get(self._stream.me, key, kind)


# The facts are `Any`, because mypy cannot narrow the argument of `replace` to the types that have the field.
def _is_unchanged(published: Any, declared: Any) -> bool:
    """Compare two facts of one type without `at_ms`, which records when the other fields last changed."""
    if hasattr(declared, "at_ms"):
        published = replace(published, at_ms=declared.at_ms)
    return bool(published == declared)
