"""Tests the parsed form of one host's facts, and the description of its changes."""

from dataclasses import replace

from core.facts.parsed_stream import ParsedStream
from core.facts.types import ShortIdRecord, TargetRecord, put
from crdt.fact import Change, Fact

TARGET, SHORT_ID = TargetRecord("host9"), ShortIdRecord(7)


def facts(*changes: Change) -> tuple[Fact, ...]:
    return tuple(Fact(seq, change.key, change.kind, change.body) for seq, change in enumerate(changes, 1))


def test_fact_of_another_kind_replaces_the_one_under_its_key() -> None:
    parsed = ParsedStream().changed_copy(facts(put("key", TARGET)), ())
    change = parsed.change_in_place(facts(put("key", SHORT_ID)), ())
    assert (parsed.get("key", TargetRecord), parsed.get("key", ShortIdRecord)) == (None, SHORT_ID)
    assert (change.gained, change.lost) == ((ShortIdRecord,), (TargetRecord,))


def test_malformed_fact_hides_the_previous_value() -> None:
    parsed = ParsedStream().changed_copy(facts(put("key", TARGET)), ())
    assert parsed.items(TargetRecord) == (("key", TARGET),)
    parsed.change_in_place(facts(replace(put("key", TARGET), body=b"\xc1")), ())
    assert (parsed.items(TargetRecord), parsed.kinds()) == ((), ())


def test_next_version_leaves_the_shared_one_unchanged() -> None:
    shared = ParsedStream().changed_copy(facts(put("b", TARGET), put("c", TARGET)), ())
    following, change = shared.next(facts(put("a", TARGET)), ("b",), None)
    assert [key for key, _ in shared.items(TargetRecord)] == ["b", "c"]
    assert [key for key, _ in following.items(TargetRecord)] == ["a", "c"]
    assert (change.touched, change.gained, change.lost) == ((TargetRecord,), (), ())
