"""Tests which address blocks a host may allocate from: those that it owns, minus those that it has given away."""

from __future__ import annotations

from core.facts.keys import ring_key
from core.facts.types import NOBODY, RingClaim, put
from core.ipam.allocator import RingParts
from core.types import Address, Instant
from crdt.fact import Fact, Origin
from tests.laws.ipam_cluster import Cluster


def test_granted_block_is_not_used_even_if_a_peer_assigns_it_to_this_host() -> None:
    cluster = Cluster(2)
    cluster.settle()
    one, two = cluster.hosts
    parts, ring = one.allocator._parts, one.allocator.ring
    assert isinstance(parts, RingParts)
    assert ring is not None
    (mine,) = parts.space.ranges()
    lo, hi, key = Address(mine.lo + 4), Address(mine.lo + 8), ring_key(ring.ring_id, Address(mine.lo + 4))
    one.context.write(put(key, RingClaim(lo, hi, 0, 5, NOBODY, -1, "given away", 0)))
    claim = put(key, RingClaim(lo, hi, 0, 5, one.name, -1, "somebody errs", 0))
    one.context.facts.absorb(Origin(two.name, 1), (Fact(99, claim.key, claim.kind, claim.body),))
    assert ring.view().owner_at(lo) == one.name, "as all facts together say"
    assert [(run.lo, run.hi) for run in parts.space.ranges()] == [(mine.lo, lo), (hi, mine.hi)]
    assert one.context.marks["ipam.note-denies"] == 1


def test_merged_adjacent_grants_keep_the_oldest_timestamp() -> None:
    cluster = Cluster(2)
    cluster.settle()
    one, two = cluster.hosts
    parts = one.allocator._parts
    assert isinstance(parts, RingParts)
    (mine,) = parts.space.ranges()

    def give(lo: int, at_ms: int) -> None:
        one.context.at = Instant(0, at_ms)
        parts.space.grant(Address(mine.lo + lo), Address(mine.lo + lo + 2), two.name)

    give(8, 1_000)
    give(10, 2_000)
    give(4, 3_000)
    one.context.at = Instant(0, 4_000)
    parts.space.settle()
    claims = {claim.lo - mine.lo: claim for _, claim in one.context.facts.of(one.name, RingClaim)}
    assert {lo: (claim.hi - claim.lo, claim.at_ms) for lo, claim in claims.items() if claim.owner == two.name} == {
        4: (2, 3_000),
        8: (4, 1_000),
    }, "neighbours are one fact, as old as the older"
    assert claims[8].why == f"given by {one.name} to {two.name} on its request"
