"""Tests how the ownership of address blocks (the ring) is computed from the hosts' claims."""

from dataclasses import replace

from core.facts.types import RingClaim
from core.ipam.address_range import universe_of
from core.ipam.ring.ring import NOBODY, Conflict, RingView, is_valid_claim
from core.types import Address, PeerName

A, B, C = PeerName("a"), PeerName("b"), PeerName("c")
DIVISION = ((Address(0), Address(50), A), (Address(50), Address(100), B))


def claim(lo: int, hi: int, rank: tuple[int, int, str], free: int = -1) -> RingClaim:
    return RingClaim(lo, hi, rank[0], rank[1], rank[2], free, "", 0)


def view(*claims: tuple[PeerName, RingClaim]) -> RingView:
    return RingView(DIVISION, claims)


def test_ownership_without_claims_follows_the_initial_division() -> None:
    ring = view()
    assert ring.shares() == {A: 50, B: 50}
    assert ring.owner_at(Address(49)) == A
    assert ring.owner_at(Address(50)) == B
    assert ring.owner_at(Address(100)) is None


def test_the_greatest_epoch_wins_and_generation_beats_epoch() -> None:
    ring = view((A, claim(40, 50, (0, 1, B))), (B, claim(45, 50, (0, 9, C))), (C, claim(48, 60, (1, 1, A))))
    assert [(run.lo, run.hi, run.owner) for run in ring.runs] == [
        (0, 40, A),
        (40, 45, B),
        (45, 48, C),
        (48, 60, A),
        (60, 100, B),
    ]
    assert ring.owned_by(B) == ((40, 45), (60, 100))
    assert ring.owners(Address(41), Address(49)) == (A, B, C)


def test_two_takeovers_of_one_range_are_a_conflict_until_a_later_claim() -> None:
    double = ((A, claim(50, 100, (1, 1, A))), (C, claim(70, 100, (1, 1, C))))
    assert view(*double).conflicts == (Conflict(Address(70), Address(100), 1, 1, (A, C)),)
    assert view(*double).owner_at(Address(80)) == C
    assert view(*double, (C, claim(80, 100, (1, 2, C)))).conflicts == (
        Conflict(Address(70), Address(80), 1, 1, (A, C)),
    )


def test_a_merged_grant_has_no_owner_and_makes_no_conflict() -> None:
    ring = view((A, claim(0, 50, (0, 2, NOBODY))), (B, claim(0, 20, (0, 2, B))))
    assert ring.conflicts == ()
    assert ring.owner_at(Address(10)) == B
    assert ring.owners(Address(0), Address(100)) == (B,)


def test_block_without_a_free_space_hint_counts_as_free() -> None:
    ring = view((A, claim(0, 20, (0, 1, A), free=2)), (A, claim(20, 30, (0, 1, A), free=-1)))
    assert ring.free_hint(A, Address(0), Address(100)) == 4 + 0 + 20
    assert ring.free_hint(A, Address(20), Address(30)) == 0
    assert ring.free_hint(B, Address(0), Address(100)) == 50
    assert ring.free_hint(C, Address(0), Address(100)) == 0


def test_free_space_hint_of_a_former_owner_is_ignored() -> None:
    ring = view((A, claim(0, 50, (0, 1, A), free=5)), (B, claim(0, 50, (1, 2, B), free=5)))
    assert ring.free_hint(A, Address(0), Address(100)) == 0


def test_out_of_range_and_malformed_claims_fail_validation() -> None:
    universe = universe_of("10.32.0.0/24,fd00::/118")
    part, other = universe.parts
    good = RingClaim(part.lo, part.hi, 0, 1, "a", 0, "", 0)
    assert is_valid_claim(good, universe)
    assert is_valid_claim(replace(good, lo=other.lo, hi=other.hi), universe)
    for lo, hi, generation, epoch, owner in (
        (part.lo - 1, part.hi, 0, 1, "a"),
        (part.lo, part.hi + 1, 0, 1, "a"),
        (part.lo, part.lo, 0, 1, "a"),
        (part.lo, other.lo + 1, 0, 1, "a"),
        (part.hi - 1, other.hi, 0, 1, "a"),
        (other.lo - 1, other.hi, 0, 1, "a"),
        (part.lo, part.hi, -1, 1, "a"),
        (part.lo, part.hi, 0, 1 << 62, "a"),
        (part.lo, part.hi, 0, 1, ""),
    ):
        assert not is_valid_claim(RingClaim(lo, hi, generation, epoch, owner, 0, "", 0), universe)
