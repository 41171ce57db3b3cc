"""Tests the stream of one writer: its tombstones, its limits, and which deltas are well-formed."""

import pytest

from crdt.fact import FACT_BODY_SIZE_MAX, Change, Delta, Fact, LimitExceeded, Origin, StreamHead
from crdt.stream import DELETIONS_KEPT_MAX, Stream, is_well_formed

EMPTY = Stream.empty(Origin("ann", 1))


def deletions(count: int) -> list[Change]:
    return [Change(f"key{number}", "kind", None) for number in range(count)]


def test_half_of_the_tombstones_are_discarded_when_there_are_too_many() -> None:
    full = EMPTY.append(deletions(DELETIONS_KEPT_MAX))
    assert (full.count, full.head.floor) == (DELETIONS_KEPT_MAX, 0)
    trimmed = full.append([Change("one more", "kind", None)])
    assert trimmed.count == DELETIONS_KEPT_MAX // 2
    assert full.patched(trimmed.delta(full.head.seq)) == trimmed


def test_overwriting_a_key_frees_the_space_of_its_old_value() -> None:
    stream = EMPTY.append([Change("k", "t", bytes(1000)), Change("k", "t", b"v")])
    assert (stream.count, stream.size, stream.head.seq) == (1, 3, 2)


@pytest.mark.parametrize(
    ("count", "size", "message"),
    [(1, FACT_BODY_SIZE_MAX + 1, "is too large"), (64, FACT_BODY_SIZE_MAX, "detach containers first")],
)
def test_write_beyond_a_limit_changes_nothing(count: int, size: int, message: str) -> None:
    stream = EMPTY.append([Change("kept", "kind", b"")])
    with pytest.raises(LimitExceeded, match=message):
        stream.append([Change(f"key{number}", "kind", bytes(size)) for number in range(count)])
    assert stream.live_keys() == ("kept",)


@pytest.mark.parametrize(
    ("since", "floor", "facts", "is_accepted"),
    [
        pytest.param(2, 2, [(3, "a", None), (5, "b", b"")], True, id="sound"),
        pytest.param(0, 0, [(2, "a", b""), (1, "b", b"")], False, id="out of order"),
        pytest.param(0, 0, [(1, "a", b""), (2, "a", b"")], False, id="repeated key"),
        pytest.param(0, 0, [(6, "a", b"")], False, id="newer than the head"),
        pytest.param(2, 0, [(2, "a", b"")], False, id="already known"),
        pytest.param(0, 2, [(2, "a", None)], False, id="discarded tombstone"),
        pytest.param(1, 2, [], False, id="starts below the floor"),
    ],
)
def test_inconsistent_delta_is_not_well_formed(
    since: int, floor: int, facts: list[tuple[int, str, bytes | None]], is_accepted: bool
) -> None:
    content = tuple(Fact(seq, key, "kind", body) for seq, key, body in facts)
    assert is_well_formed(Delta(EMPTY.origin, since, StreamHead(5, floor, 0), content)) == is_accepted
