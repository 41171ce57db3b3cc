"""Tests which address blocks a host may allocate from: those that it owns, minus those that it has given away."""

from core.facts.keys import ring_key
from core.facts.types import NOBODY, RingClaim, put
from core.ipam.allocation.allocator import RingParts
from core.ipam.ring.owned_ranges import MERGE_FROM_RANGES
from core.types import Address, Instant
from crdt.fact import Fact, Origin
from tests.laws.ipam_cluster import Cluster


def test_granted_block_is_not_used_even_if_a_peer_assigns_it_to_this_host() -> None:
    cluster = Cluster(2)
    cluster.settle()
    h1, h2 = cluster.hosts
    parts, ring = h1.allocator._parts, h1.allocator.ring
    assert isinstance(parts, RingParts)
    assert ring is not None
    (owned,) = parts.space.ranges()
    lo, hi, key = Address(owned.lo + 4), Address(owned.lo + 8), ring_key(ring.ring_id, Address(owned.lo + 4))
    h1.context.write(put(key, RingClaim(lo, hi, 0, 5, NOBODY, -1, "given away", 0)))
    claim = put(key, RingClaim(lo, hi, 0, 5, h1.name, -1, "somebody errs", 0))
    h1.context.facts.absorb(Origin(h2.name, 1), (Fact(99, claim.key, claim.kind, claim.body),))
    assert ring.view().owner_at(lo) == h1.name, "the merged claims assign the block to this host"
    assert [(run.lo, run.hi) for run in parts.space.ranges()] == [(owned.lo, lo), (hi, owned.hi)]
    assert h1.context.marks["ipam.note-denies"] == 1


def test_merged_adjacent_grants_keep_the_oldest_timestamp() -> None:
    cluster = Cluster(2)
    cluster.settle()
    h1, h2 = cluster.hosts
    parts = h1.allocator._parts
    assert isinstance(parts, RingParts)
    (owned,) = parts.space.ranges()

    def grant_block(lo: int, at_ms: int) -> None:
        h1.context.at = Instant(0, at_ms)
        parts.space.grant(Address(owned.lo + lo), Address(owned.lo + lo + 2), h2.name)

    grant_block(8, 1_000)
    grant_block(10, 2_000)
    grant_block(4, 3_000)
    h1.context.at = Instant(0, 4_000)
    parts.space.settle()
    claims = {claim.lo - owned.lo: claim for _, claim in h1.context.facts.of(h1.name, RingClaim)}
    assert {lo: (claim.hi - claim.lo, claim.at_ms) for lo, claim in claims.items() if claim.owner == h2.name} == {
        4: (2, 3_000),
        8: (4, 1_000),
    }, "adjacent grants are merged and keep the older timestamp"
    assert claims[8].why == f"given by {h1.name} to {h2.name} on its request"


def test_takeover_outranks_ranges_that_its_target_has_merged_unseen() -> None:
    cluster = Cluster(2)
    cluster.settle()
    remover, target = cluster.hosts
    ours, theirs, ring = remover.allocator.space, target.allocator.space, remover.allocator.ring
    assert ours is not None
    assert theirs is not None
    assert ring is not None
    (owned,) = theirs.ranges()
    for number in range(MERGE_FROM_RANGES):
        lo = Address(owned.lo + number)
        claim = RingClaim(lo, lo + 1, 3 * (number % 2), 9, target.name, 0, "", 0)
        target.context.write(put(ring_key(ring.ring_id, lo), claim))

    def receive() -> None:
        facts = [Fact(99, change.key, change.kind, change.body) for change in target.context.changes]
        remover.context.facts.absorb(Origin(target.name, 1), facts)

    receive()
    theirs.merge_owned(theirs.ranges())
    assert [run.generation for run in theirs.ranges()] == [3, 0], "all but the largest range are merged"
    ours.take_over(target.name)
    receive()
    assert not ring.view().runs_of(target.name)
