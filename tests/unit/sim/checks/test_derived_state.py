"""Tests the comparison of memos and indexes with fresh values."""

from core.facts.derived import Index, Memo
from core.facts.index import FactIndex
from core.facts.types import ShortIdRecord, put
from crdt.fact import Origin
from sim.checks import derived_state
from sim.checks.derived_state import stale_values
from sim.run import run_seed


def facts_with_id(number):
    facts = FactIndex(Origin("me", 1))
    facts.preview(put("id", ShortIdRecord(number)))
    return facts


def test_functions_that_read_other_state_are_named_once_it_has_changed():
    facts, hidden = facts_with_id(1), [0]

    def total():
        return facts.get("me", "id", ShortIdRecord).short_id + hidden[0]

    def terms(_peer, _key, record):
        return [record.short_id + hidden[0]]

    def caller():
        return inner()

    inner, outer, index = Memo(facts, total), Memo(facts, caller), Index(facts, (ShortIdRecord,), terms)
    assert outer() == 1
    assert stale_values(facts) == []
    hidden[0] = 1
    assert [name.rpartition(".")[2] for name in stale_values(facts)] == ["caller", "terms", "total"]
    assert (outer(), inner(), list(index)) == (1, 1, [1]), "the comparison leaves them as they were"


def test_argument_that_was_modified_in_place_is_found():
    facts, numbers = facts_with_id(1), [1]
    memo = Memo(facts, sum)
    memo(numbers)
    numbers.append(2)
    assert stale_values(facts) == ["sum"]


def test_memo_that_knows_that_it_is_outdated_is_not_stale():
    facts = facts_with_id(1)
    memo = Memo(facts, lambda: facts.of("me", ShortIdRecord))
    memo()
    facts.preview(put("id", ShortIdRecord(2)))
    assert stale_values(facts) == []
    assert memo.is_outdated()


def test_comparison_does_not_change_a_run(monkeypatch):
    monkeypatch.setattr(derived_state, "EVENTS_MIN", 10**9)
    unobserved = run_seed(1, profile="operators")
    monkeypatch.setattr(derived_state, "EVENTS_MIN", 1)
    observed = run_seed(1, profile="operators")
    assert not observed.violation
    assert observed.proof == unobserved.proof


def test_equal_arguments_in_another_order_are_no_change():
    facts = facts_with_id(1)
    memo = Memo(facts, list)
    assert memo({"a": 1, "b": 2}) is memo({"b": 2, "a": 1})
    assert stale_values(facts) == []
