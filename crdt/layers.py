"""An interval map of overlapping, ranked integer ranges (layers), in which the highest rank wins at each point.

IPAM uses it to find the owner of each address (`core/ipam/ring/ring.py`): each record of who owns a range is a layer,
and the layers are grouped by owner. Unlike `intervals.IntervalMap`, it keeps the outranked ranges too, so a layer can
be removed again. The result does not depend on the order of changes.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from sortedcontainers import SortedDict

Rank = tuple[int, int, str]
"""The sort key of layers. Its last element is the name of the group."""


@dataclass(frozen=True, slots=True)
class Layer[T]:
    """One item that covers a range."""

    rank: Rank
    order: tuple[object, ...]
    """The tie-breaker between layers of equal rank. It is equal only for identical layers."""
    content: T
    """What the caller stores with the layer."""


class Layers[T]:
    """Stacks of layers by range; a change costs O(log n + layers there) for each range that it touches."""

    def __init__(self) -> None:
        # lo -> (hi, stack); ranges never overlap, and adjacent ranges with equal stacks are merged.
        self._runs: SortedDict[int, tuple[int, tuple[Layer[T], ...]]] = SortedDict()
        self._grouped: dict[str, SortedDict[int, int]] = {}
        self._shares: dict[str, int] = {}

    def add(self, lo: int, hi: int, layer: Layer[T]) -> None:
        """Put a layer over `[lo, hi)`."""
        self._change(lo, hi, lambda stack: tuple(sorted((*stack, layer), key=_order, reverse=True)))

    def remove(self, lo: int, hi: int, layer: Layer[T]) -> None:
        """Remove a layer that was added with the same `[lo, hi)`."""
        self._change(lo, hi, lambda stack: tuple(other for other in stack if other is not layer))

    def at(self, point: int) -> tuple[Layer[T], ...]:
        """Return the layers over one point, greatest first."""
        index = self._runs.bisect_right(point) - 1
        if index < 0:
            return ()
        hi, stack = self._runs.peekitem(index)[1]
        return stack if point < hi else ()

    def between(self, lo: int, hi: int) -> Iterator[tuple[int, int, Rank]]:
        """Yield the parts of `[lo, hi)` with the rank of their greatest layer, ascending.

        Adjacent parts of equal rank are merged.
        """
        yield from _merged(
            (max(start, lo), min(end, hi), stack[0].rank) for start, end, stack in self._touching(lo, hi)
        )

    def grouped(self, group: str, lo: int, hi: int) -> Iterator[tuple[int, int, Rank]]:
        """Yield the parts of `[lo, hi)` that belong to one group, in the same form. O(parts of the group there)."""
        grouped = self._grouped.get(group)
        if grouped is None:
            return
        first = max(grouped.bisect_right(lo) - 1, 0)
        parts = ((start, grouped[start]) for start in grouped.islice(first))
        yield from _merged(
            (max(start, lo), min(end, hi), self._runs[start][1][0].rank) for start, end in _until(parts, hi) if end > lo
        )

    def groups(self) -> Iterator[str]:
        """Yield all groups to which at least one point belongs."""
        yield from self._grouped

    def shares(self) -> dict[str, int]:
        """Return the number of points of each group. Callers must not change the dict."""
        return self._shares

    def _change(self, lo: int, hi: int, edit: Callable[[tuple[Layer[T], ...]], tuple[Layer[T], ...]]) -> None:
        assert lo < hi, f"empty range [{lo}, {hi})"
        pieces: list[tuple[int, int, tuple[Layer[T], ...]]] = []
        at = lo
        for start, end, stack in list(self._touching(lo, hi)):
            self._drop(start)
            if start < lo:
                pieces.append((start, lo, stack))
            if at < max(start, lo):
                pieces.append((at, start, edit(())))
            pieces.append((max(start, lo), min(end, hi), edit(stack)))
            at = min(end, hi)
            if hi < end:
                pieces.append((hi, end, stack))
        if at < hi:
            pieces.append((at, hi, edit(())))
        for piece_lo, piece_hi, stack in sorted(pieces, key=_lo):
            if stack:
                self._insert(piece_lo, piece_hi, stack)

    def _touching(self, lo: int, hi: int) -> Iterator[tuple[int, int, tuple[Layer[T], ...]]]:
        first = max(self._runs.bisect_right(lo) - 1, 0)
        for start in self._runs.islice(first):
            if start >= hi:
                return
            end, stack = self._runs[start]
            if end > lo:
                yield start, end, stack

    def _insert(self, lo: int, hi: int, stack: tuple[Layer[T], ...]) -> None:
        index = self._runs.bisect_left(lo)
        if index > 0:
            left, (left_hi, left_stack) = self._runs.peekitem(index - 1)
            if left_hi == lo and left_stack == stack:
                self._drop(left)
                lo = left
        right = self._runs.get(hi)
        if right is not None and right[1] == stack:
            self._drop(hi)
            hi = right[0]
        self._runs[lo] = (hi, stack)
        group = stack[0].rank[2]
        self._grouped.setdefault(group, SortedDict())[lo] = hi
        self._shares[group] = self._shares.get(group, 0) + hi - lo

    def _drop(self, lo: int) -> None:
        hi, stack = self._runs.pop(lo)
        group = stack[0].rank[2]
        del self._grouped[group][lo]
        self._shares[group] -= hi - lo
        if not self._shares[group]:
            del self._grouped[group], self._shares[group]


def _merged(parts: Iterator[tuple[int, int, Rank]]) -> Iterator[tuple[int, int, Rank]]:
    """Merge adjacent parts of equal rank."""
    last: tuple[int, int, Rank] | None = None
    for lo, hi, rank in parts:
        if last is not None and last[1] == lo and last[2] == rank:
            last = (last[0], hi, rank)
            continue
        if last is not None:
            yield last
        last = (lo, hi, rank)
    if last is not None:
        yield last


def _until(parts: Iterator[tuple[int, int]], hi: int) -> Iterator[tuple[int, int]]:
    for start, end in parts:
        if start >= hi:
            return
        yield start, end


def _order[T](layer: Layer[T]) -> tuple[Rank, tuple[object, ...]]:
    return layer.rank, layer.order


def _lo[T](piece: tuple[int, int, tuple[Layer[T], ...]]) -> int:
    return piece[0]
