"""Property tests: a `Memo` and an `Index` equal their functions of the present facts, whatever has happened before."""

import gc
from dataclasses import dataclass
from functools import partial

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from core.facts.derived import Index, Memo
from core.facts.index import FactIndex
from core.facts.keys import peer_key
from core.facts.types import LinkRecord, PeerRecord, RingClaim, ShortIdRecord, gone, put
from crdt.fact import Change, Origin
from crdt.store import Store

PEERS, KEYS, ME = ("a", "b", "c"), ("k0", "k1", "k2"), Origin("b", 1)
KINDS = (LinkRecord, ShortIdRecord)
LINK = LinkRecord("x:1", True, True, "t")

keys, peers = st.sampled_from(KEYS), st.sampled_from(PEERS)
changes = st.one_of(
    st.builds(lambda key, address: put(key, LinkRecord(address, True, True, "t")), keys, st.sampled_from("xy")),
    st.builds(lambda key, number: put(key, ShortIdRecord(number)), keys, st.integers(1, 3)),
    st.builds(lambda key, owner: put(key, RingClaim(0, 8, 0, 1, owner, 0, "", 0)), keys, peers),
    st.builds(lambda adopts: put(peer_key(), PeerRecord("n", "1", 6783, adopts)), st.integers(0, 2)),
    st.builds(lambda key: gone(key, LinkRecord), keys),
    st.builds(lambda key: Change(key, "link.1", b"no body of that kind"), keys),
)


@dataclass
class Host:
    """One host's facts, and the streams of everybody else."""

    facts: FactIndex
    streams: Store

    def write(self, peer, incarnation, batch):
        if peer == ME.peer:
            for change in batch:
                self.facts.preview(change)
        else:
            origin = Origin(peer, incarnation)
            self.facts.absorb(origin, self.streams.write(origin, batch).facts)

    def purge(self, peer):
        for origin in self.streams.incarnations(peer):
            self.streams.drop(origin)
            self.facts.drop(origin)

    def fence(self, peer):
        self.facts.fence({} if peer == ME.peer else {peer: {}})

    def start_incarnation(self):
        self.facts.new_incarnation(Origin(ME.peer, self.facts.me.incarnation + 1))


def new_host():
    return Host(FactIndex(ME), Store())


writes = st.tuples(st.just(Host.write), peers, st.integers(1, 3), st.lists(changes, min_size=1, max_size=3))
steps = st.one_of(
    *(writes,) * 4,
    st.tuples(st.just(Host.purge), peers),
    st.tuples(st.just(Host.fence), peers),
    st.tuples(st.just(Host.start_incarnation)),
)
histories = st.lists(st.tuples(steps, st.booleans()), max_size=25)
"""Each step, and whether anybody looks after it."""


def terms_of(peer, _key, record):
    """A fact may have no term, several, or one twice."""
    if isinstance(record, ShortIdRecord):
        return [1, record.short_id, peer] if record.short_id < 3 else []
    return [record.address]


def groups_of(facts):
    groups = {}
    for kind in KINDS:
        for peer, key, record in facts.all(kind):
            for term in terms_of(peer, key, record):
                groups.setdefault(term, {})[peer, key] = record
    return groups


def contents(index):
    return {term: dict(index[term]) for term in index}


READERS = {
    "get": lambda facts, _index, peer: facts.get(peer, "k0", LinkRecord),
    "of": lambda facts, _index, peer: facts.of(peer, ShortIdRecord),
    "all": lambda facts, _index, _peer: list(facts.all(LinkRecord)),
    "claims": lambda facts, _index, _peer: list(facts.all(RingClaim)),
    "has": lambda facts, _index, _peer: facts.has(ShortIdRecord),
    "peers": lambda facts, _index, _peer: facts.peers(),
    "incarnation": lambda facts, _index, peer: facts.incarnation(peer),
    "adopted": lambda facts, _index, peer: facts.adopted(peer),
    "summary": lambda facts, _index, peer: facts.summary(peer, LinkRecord, dict),
    "summaries": lambda facts, _index, _peer: facts.summaries(LinkRecord, dict),
    "group": lambda _facts, index, peer: dict(index[peer]),
    "terms": lambda _facts, index, _peer: frozenset(index),
    "membership": lambda _facts, index, peer: peer in index,
    "branch": lambda facts, _index, peer: facts.has(ShortIdRecord) and facts.of(peer, LinkRecord),
}


@pytest.mark.parametrize("reader", READERS)
@given(history=histories)
@settings(max_examples=60, deadline=None)
def test_memo_equals_its_function_and_is_a_new_object_only_if_it_differs(reader, history):
    host = new_host()
    function = partial(READERS[reader], host.facts, Index(host.facts, KINDS, terms_of))
    memos = {peer: Memo(host.facts, function) for peer in PEERS}
    nested = Memo(host.facts, lambda: [memo(peer) for peer, memo in memos.items()])
    with_argument, before = Memo(host.facts, function), nested()
    for number, ((step, *arguments), is_read) in enumerate(history):
        step(host, *arguments)
        if is_read:
            peer = PEERS[number % 2]
            assert memos[peer](peer) == with_argument(peer) == function(peer)
            assert nested() == list(map(function, PEERS))
            assert (nested() is before) == (nested() == before)
            before = nested()


@given(histories, st.integers(0, 5))
@settings(max_examples=200, deadline=None)
def test_index_equals_a_grouping_of_all_facts_whenever_it_was_created(history, created_after):
    host = new_host()
    for (step, *arguments), _ in history[:created_after]:
        step(host, *arguments)
    index = Index(host.facts, KINDS, terms_of)
    for (step, *arguments), _ in history[created_after:]:
        assert contents(index) == groups_of(host.facts)
        step(host, *arguments)
    assert contents(index) == groups_of(host.facts)


@given(histories)
@settings(max_examples=200, deadline=None)
def test_index_reports_every_changed_term_with_the_facts_that_it_had(history):
    host, before = new_host(), {}
    index = Index(host.facts, KINDS, terms_of, keeps_changes=True)
    for (step, *arguments), is_read in history:
        step(host, *arguments)
        if is_read:
            changes, after = index.take_changes(), groups_of(host.facts)
            assert {term for term in before | after if before.get(term) != after.get(term)} <= set(changes)
            assert changes == {term: before.get(term, {}) for term in changes}
            assert not index.take_changes()
            before = after


@given(histories, histories)
@settings(max_examples=100, deadline=None)
def test_snapshot_and_its_source_do_not_affect_each_other(earlier, later):
    host = new_host()
    index, memo = Index(host.facts, KINDS, terms_of), Memo(host.facts, partial(groups_of, host.facts))
    for (step, *arguments), _ in earlier:
        step(host, *arguments)
    expected, snapshot = memo(), host.facts.snapshot()
    dependents, versions = set(host.facts.inputs.dependents), dict(host.facts.inputs.versions)
    index_then, memo_then = Index(snapshot, KINDS, terms_of), Memo(snapshot, partial(groups_of, snapshot))
    assert memo_then() == expected
    assert (set(host.facts.inputs.dependents), host.facts.inputs.versions) == (dependents, versions)
    for (step, *arguments), _ in later:
        step(host, *arguments)
    assert memo_then() == contents(index_then) == groups_of(snapshot) == expected
    assert memo() == contents(index) == groups_of(host.facts)
    assert not snapshot.inputs.versions, "threads share a snapshot, so reading it records nothing"


def test_memo_runs_again_only_after_a_change_of_what_it_has_read():
    host, runs = new_host(), []
    index = Index(host.facts, KINDS, terms_of)
    host.write("a", 1, [put("k0", LINK)])
    host.write("b", 1, [put("k0", LINK)])
    memo = Memo(host.facts, lambda: runs.append((host.facts.of("b", ShortIdRecord), dict(index["x:1"]))))
    for peer, change, expected_runs in (
        ("a", put("k1", ShortIdRecord(1)), 1),
        ("a", put("k1", ShortIdRecord(2)), 1),
        ("c", put("k0", LinkRecord("y:1", True, True, "t")), 1),
        ("b", put("k1", ShortIdRecord(3)), 2),
        ("c", put("k0", LINK), 3),
    ):
        host.write(peer, 1, [change])
        memo()
        memo()
        assert len(runs) == expected_runs


def test_memo_that_has_raised_runs_again_and_leaves_no_recording_open():
    host = new_host()
    memo = Memo(host.facts, lambda: 1 / len(host.facts.of("a", LinkRecord)))
    host.write("a", 1, [put("k0", LINK)])
    assert memo() == 1
    host.purge("a")
    for _ in range(2):
        with pytest.raises(ZeroDivisionError):
            memo()
    assert host.facts.inputs.reads is None


def test_nothing_remains_of_terms_that_have_gone_or_of_memos_that_nobody_holds():
    host = new_host()
    index = Index(host.facts, KINDS, terms_of)
    for number in range(100):
        memo = Memo(host.facts, lambda address: len(index[address]))
        assert memo(f"absent:{number}") == 0
        host.write("a", 1, [put("k0", LinkRecord(f"x:{number}", True, True, "t"))])
        assert memo(f"x:{number}") == 1
    del memo
    gc.collect()
    assert len(host.facts.inputs.versions) <= 2
    assert not index.take_changes()
    assert list(host.facts.inputs.dependents) == [index]
