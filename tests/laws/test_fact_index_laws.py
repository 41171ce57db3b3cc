"""Property tests: the index of replicated records (facts) matches the store, in whatever order updates arrive.

This holds whether or not hosts share index pages.
"""

import random

from hypothesis import given, settings
from hypothesis import strategies as st

from core.config import Config
from core.context import Context
from core.facts.index import FactIndex
from core.facts.keys import short_id_key
from core.facts.types import KINDS, LinkRecord, ShortIdRecord, gone, put
from core.mesh.routing.short_ids import ShortIds
from core.types import PeerName
from crdt.fact import Change, Origin
from crdt.store import Pool, Store

PEERS = ("a", "b", "c")
ME = Origin("b", 1)
KEYS = ("k0", "k1", "k2", "k3")

changes = st.one_of(
    st.builds(lambda key, flag: put(key, LinkRecord("x:1", flag, True, "t")), st.sampled_from(KEYS), st.booleans()),
    st.builds(lambda key, number: put(key, ShortIdRecord(number)), st.sampled_from(KEYS), st.integers(1, 3)),
    st.builds(lambda key: gone(key, LinkRecord), st.sampled_from(KEYS)),
    st.builds(lambda key: Change(key, "link.1", b"no body of that kind"), st.sampled_from(KEYS)),
    st.builds(lambda key: Change(key, "future.7", b"x"), st.sampled_from(KEYS)),
)
writes = st.lists(st.tuples(st.sampled_from((*PEERS[::2],)), st.lists(changes, min_size=1, max_size=4)), max_size=15)


def contents(facts: FactIndex) -> dict[str, tuple[object, ...]]:
    return {name: tuple(facts.all(kind)) for name, kind in KINDS.items()}


def sync(store: Store, facts: FactIndex, source: Store, origin: Origin) -> None:
    """Bring one reader up to date with one stream."""
    head = store.head(origin)
    outcome = store.join(source.delta_for(origin, head.seq if head else 0))
    changed = getattr(outcome, "changed", None)
    if changed is not None:
        facts.absorb(origin, changed, outcome.removed, store.stream(origin))  # type: ignore[union-attr]  # Joined


@given(writes, st.data())
@settings(max_examples=200, deadline=None)
def test_incremental_index_equals_rebuilt_index_for_any_sync_schedule(
    history: list[tuple[str, list[Change]]], data: st.DataObject
) -> None:
    writer, pool = Store(), Pool()
    readers = [(Store(), FactIndex(ME)), (Store(pool), FactIndex(ME)), (Store(pool), FactIndex(ME))]
    for peer, batch in history:
        writer.write(Origin(peer, 1), batch)
        for store, facts in readers:
            if data.draw(st.booleans()):
                before = facts.version(*KINDS.values()), contents(facts)
                sync(store, facts, writer, Origin(peer, 1))
                after = facts.version(*KINDS.values()), contents(facts)
                assert before[0] != after[0] or before[1] == after[1], (
                    "the version changes whenever the contents change"
                )
    rebuilt = FactIndex(ME)
    for origin in writer.origins():
        rebuilt.absorb(origin, writer.delta_for(origin, 0).facts)
        for store, facts in readers:
            sync(store, facts, writer, origin)
    for _, facts in readers:
        assert contents(facts) == contents(rebuilt)
        assert facts.peers() == rebuilt.peers()


@given(st.lists(st.tuples(st.sampled_from(PEERS), st.integers(1, 2), changes, st.booleans()), max_size=20))
@settings(max_examples=100, deadline=None)
def test_cached_summaries_equal_fresh_ones_in_the_index_and_in_its_snapshots(
    history: list[tuple[str, int, Change, bool]],
) -> None:
    kinds = (LinkRecord, ShortIdRecord)
    source, facts, snapshots = Store(), FactIndex(ME), []
    for peer, incarnation, change, is_read in history:
        origin = ME if peer == ME.peer else Origin(peer, incarnation)
        facts.absorb(origin, source.write(origin, [change]).facts)
        rebuilt = FactIndex(ME)
        for origin in source.origins():
            rebuilt.absorb(origin, source.delta_for(origin, 0).facts)
        fresh = [{peer: dict(rebuilt.of(peer, kind)) for peer in rebuilt.peers()} for kind in kinds]
        snapshots.append((facts.snapshot(), fresh))
        # The oldest comes first, so that a late reader has its chance to spoil the caches of the others.
        for index, expected in (*snapshots, (facts, fresh)) if is_read else ():
            assert [index.summaries(kind, dict) for kind in kinds] == expected


def test_summary_is_computed_again_only_for_the_host_and_kind_that_have_changed() -> None:
    source, facts = Store(), FactIndex(ME)

    def write(peer: str, change: Change) -> None:
        facts.absorb(Origin(peer, 1), source.write(Origin(peer, 1), [change]).facts)

    for peer in PEERS:
        write(peer, put("id", ShortIdRecord(1)))
    before = facts.snapshot().summaries(ShortIdRecord, dict)
    for peer in PEERS:
        write(peer, put("link", LinkRecord("x:1", True, True, "t")))
    write("c", put("id", ShortIdRecord(2)))
    after = facts.snapshot().summaries(ShortIdRecord, dict)
    assert [peer for peer in after if after[peer] is not before[peer]] == ["c"]


@given(st.lists(st.tuples(st.sampled_from(PEERS), st.integers(0, 3)), max_size=12))
@settings(max_examples=200, deadline=None)
def test_own_short_id_agrees_with_the_peer_table_and_a_recomputation(claims: list[tuple[str, int]]) -> None:
    facts = FactIndex(ME)
    context = Context(Config(PeerName(ME.peer), "b", datapath=False), Store(), facts, random.Random(1))
    ids, source = ShortIds(context), Store()
    for peer, number in claims:
        change = put(short_id_key(), ShortIdRecord(number)) if number else gone(short_id_key(), ShortIdRecord)
        if peer == ME.peer:
            context.write(change)
        else:
            facts.absorb(Origin(peer, 1), source.write(Origin(peer, 1), [change]).facts)
        assert ids.mine() == ids.of_peers().get(context.me)
        assert ids.mine() == ShortIds(context).mine()
