"""Tests that the index of replicated records (facts) depends only on their content, not on their order of arrival."""

from core.facts.index import FactIndex
from core.facts.keys import peer_key
from core.facts.types import NOBODY, PeerRecord, RingClaim, gone, put
from core.types import PeerName
from crdt.fact import Change, Fact, Origin
from tests.support.memory import held_size

ME, PEER = Origin("02:00:00:00:00:01", 1), PeerName("02:00:00:00:00:02")
FIRST, SECOND = Origin(PEER, 1), Origin(PEER, 2)
KEY = "ring/r/10"


def claim(owner: str = PEER, epoch: int = 1) -> Change:
    return put(KEY, RingClaim(16, 32, 0, epoch, owner, 4, "seed", 0))


def fact(seq: int, change: Change) -> Fact:
    return Fact(seq, change.key, change.kind, change.body)


def peer_record(adopts: int) -> Change:
    return put(peer_key(), PeerRecord("p", "0", 6783, adopts))


def owners(facts: FactIndex) -> list[str]:
    return [body.owner for _, _, body in facts.all(RingClaim)]


def test_claims_of_a_previous_incarnation_count_until_they_are_adopted() -> None:
    facts = FactIndex(ME)
    facts.absorb(FIRST, (fact(1, claim()),))
    facts.absorb(SECOND, (fact(1, peer_record(0)),))
    assert owners(facts) == [PEER]
    facts.absorb(SECOND, (fact(2, peer_record(1)),))
    assert owners(facts) == []


def test_incarnation_that_has_already_adopted_hides_earlier_claims() -> None:
    facts = FactIndex(ME)
    facts.absorb(FIRST, (fact(1, claim()),))
    facts.absorb(SECOND, (fact(1, peer_record(1)),))
    assert owners(facts) == []


def test_grant_to_this_host_written_after_the_fence_has_no_owner() -> None:
    facts = FactIndex(ME)
    facts.absorb(FIRST, (fact(5, claim(owner=ME.peer)),))
    before = facts.version(RingClaim)
    facts.fence({PEER: {1: 4}})
    assert facts.version(RingClaim) != before, "a fence invalidates cached views"
    assert owners(facts) == [NOBODY]
    facts.fence({PEER: {1: 5}})
    assert owners(facts) == [ME.peer]
    facts.fence({PEER: {}})
    assert owners(facts) == [NOBODY], "the incarnation was unknown when the fence was written"
    facts.fence({})
    assert owners(facts) == [ME.peer]


def test_fenced_peers_claim_for_itself_still_counts() -> None:
    facts = FactIndex(ME)
    facts.absorb(FIRST, (fact(5, claim()),))
    facts.fence({PEER: {1: 4}})
    assert owners(facts) == [PEER]


def test_deleted_facts_do_not_leak_memory_in_the_index() -> None:
    facts, sizes = FactIndex(ME), []
    for seq in range(1, 600, 3):
        first, second = (Change(f"ring/r/{seq + index:x}", claim().kind, claim().body) for index in range(2))
        facts.absorb(FIRST, (fact(seq, first), fact(seq + 1, second)))
        facts.absorb(FIRST, (fact(seq + 2, gone(first.key, RingClaim)),), (second.key,))
        sizes.append(held_size(facts))
    assert sizes[-1] < sizes[10] + 100
