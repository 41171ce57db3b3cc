"""Tests the replicated store, with one example for each possible outcome of a merge (CRDT join)."""

from dataclasses import replace

from crdt.fact import Change, Origin
from crdt.store import Corrupt, Equivocation, Gap, Joined, Pool, Stale, Store
from crdt.stream import DELETIONS_KEPT_MAX

A = Origin("a", 1)


def put(key: str, body: bytes = b"x") -> Change:
    return Change(key, "k.1", body)


def delete(key: str) -> Change:
    return Change(key, "k.1", None)


def test_new_delta_is_joined_and_a_repeated_delta_is_stale() -> None:
    writer, reader = Store(), Store()
    delta = writer.write(A, [put("one"), put("two")])
    outcome = reader.join(delta)
    assert isinstance(outcome, Joined)
    assert [fact.key for fact in outcome.changed] == ["one", "two"]
    assert reader == writer
    assert reader.join(delta) == Stale(A)


def test_delta_that_skips_sequence_numbers_is_reported_as_a_gap() -> None:
    writer, reader = Store(), Store()
    reader.join(writer.write(A, [put("one")]))
    writer.write(A, [put("two")])
    late = writer.write(A, [put("three")])
    assert reader.join(late) == Gap(A, 1)
    assert reader.join(writer.delta_for(A, 1)).__class__ is Joined
    assert reader == writer


def test_two_contents_for_one_sequence_number_are_reported_as_equivocation() -> None:
    writer, equivocator, reader = Store(), Store(), Store()
    reader.join(writer.write(A, [put("one", b"x")]))
    assert reader.join(equivocator.write(A, [put("one", b"y")])) == Equivocation(A, 1)


def test_delta_with_a_tampered_body_is_rejected_as_corrupt() -> None:
    writer, reader = Store(), Store()
    delta = writer.write(A, [put("one")])
    forged = replace(delta, facts=(replace(delta.facts[0], body=b"forged"),))
    assert isinstance(reader.join(forged), Corrupt)
    assert reader == Store()


def test_a_store_behind_the_floor_receives_the_whole_stream() -> None:
    writer, reader = Store(), Store()
    reader.join(writer.write(A, [put(f"k{i}") for i in range(200)]))
    for i in range(DELETIONS_KEPT_MAX + 2):
        writer.write(A, [delete(f"k{i}")])
    delta = writer.delta_for(A, 200)
    assert delta.since == 0
    outcome = reader.join(delta)
    assert isinstance(outcome, Joined)
    assert "k0" in outcome.removed
    assert reader == writer


def test_delta_relabelled_with_another_origin_is_rejected_as_corrupt() -> None:
    writer, reader = Store(), Store()
    delta = writer.write(A, [put("one")])
    assert isinstance(reader.join(delta), Joined)
    assert isinstance(reader.join(replace(delta, origin=Origin("b", 1))), Corrupt), "the hash depends on the origin"


def test_origins_and_incarnations_track_added_and_dropped_streams() -> None:
    store = Store()
    for origin in (Origin("b", 2), Origin("a", 1), Origin("b", 1)):
        store.write(origin, [put("one")])
    assert store.origins() == (Origin("a", 1), Origin("b", 1), Origin("b", 2))
    assert store.incarnations("b") == (Origin("b", 1), Origin("b", 2))
    other = store.copy()
    assert store.drop(Origin("b", 1))
    assert store.origins() == (Origin("a", 1), Origin("b", 2))
    assert store.incarnations("b") == (Origin("b", 2),)
    assert store.drop(Origin("b", 2))
    assert store.incarnations("b") == ()
    assert other.incarnations("b") == (Origin("b", 1), Origin("b", 2)), "a copy is independent of the original"


def test_delta_lists_facts_in_sequence_order_after_overwrites() -> None:
    store = Store()
    store.write(A, [put("one"), put("two"), put("three")])
    store.write(A, [put("one", b"again"), delete("two")])
    assert [fact.seq for fact in store.delta_for(A, 0).facts] == [3, 4, 5]
    assert [fact.seq for fact in store.delta_for(A, 3).facts] == [4, 5]


def test_only_stores_with_a_common_pool_share_stream_objects() -> None:
    writer, pool = Store(), Pool()
    one, two, unpooled = Store(pool), Store(pool), Store()
    for change in (put("one"), put("two"), delete("one")):
        delta = writer.write(A, [change])
        for reader in (one, two, unpooled):
            assert isinstance(reader.join(delta), Joined)
    assert one == two == unpooled == writer
    assert one.stream(A) is two.stream(A)
    assert one.stream(A) is not unpooled.stream(A)


def test_equivocation_is_detected_in_stores_that_share_a_pool() -> None:
    writer, equivocator, pool = Store(), Store(), Pool()
    one, two = Store(pool), Store(pool)
    one.join(writer.write(A, [put("one", b"x")]))
    conflicting = equivocator.write(A, [put("one", b"y")])
    assert isinstance(two.join(conflicting), Joined), "the second store has not seen the original delta"
    assert one.join(conflicting) == Equivocation(A, 1)
    assert one.stream(A) == writer.stream(A)


def test_stream_of_a_restored_writer_reports_every_fact_that_differs() -> None:
    writer, reader = Store(), Store()
    writer.write(A, [put("same"), put("reverted")])
    restored = writer.copy()
    writer.write(A, [put("reverted", b"y"), put("lost")])
    reader.join(writer.delta_for(A, 0))
    restored.write(A, [put("one"), put("two"), put("three")])
    outcome = reader.join(restored.delta_for(A, 0))
    assert [fact.key for fact in outcome.changed] == ["reverted", "one", "two", "three"]
    assert outcome.removed == ("lost",)


def test_late_delta_does_not_take_a_stream_back() -> None:
    writer, reader = Store(), Store()
    first = writer.write(A, [put("one")])
    writer.write(A, [delete("one")])
    reader.join(writer.delta_for(A, 0))
    assert reader.join(first) == Stale(A)
    assert reader == writer


def test_dropped_stream_leaves_no_trace_in_the_digest() -> None:
    store = Store()
    store.write(A, [put("one")])
    store.drop(A)
    assert store.digest.root == Store().digest.root
