"""Property tests: IP range ownership that is updated claim by claim equals ownership computed from all claims."""

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from core.facts.types import NOBODY, RingClaim
from core.ipam.ring.owned_ranges import _gaps
from core.ipam.ring.ring import RingView, rank_of
from core.types import Address, PeerName
from crdt.layers import Layer, Layers

SIZE = 24
"""The number of addresses, small enough that claims often overlap or are adjacent."""
NAMES = tuple(PeerName(name) for name in "abc")
DIVISION = ((Address(0), Address(8), NAMES[0]), (Address(8), Address(SIZE), NAMES[1]))
BOUNDS = st.lists(st.integers(0, SIZE), min_size=2, max_size=2, unique=True).map(sorted)
CLAIMS = st.builds(
    lambda bounds, generation, epoch, owner, free: RingClaim(*bounds, generation, epoch, owner, free, "why", 0),
    BOUNDS,
    st.integers(0, 1),
    st.integers(0, 3),
    st.sampled_from((*NAMES, NOBODY)),
    st.integers(-1, 3),
)
STEPS = st.lists(st.tuples(st.sampled_from(NAMES), st.lists(CLAIMS, max_size=4)), max_size=12)


@given(STEPS)
def test_incrementally_updated_ring_view_equals_a_rebuilt_view(steps: list[tuple[PeerName, list[RingClaim]]]) -> None:
    view, by_writer = RingView(DIVISION), {}
    for writer, claims in steps:
        before = (view.version, view.claims)
        view.replace(writer, claims)
        by_writer[writer] = claims
        assert view.version > before[0] or view.claims == before[1]
    # Rebuild in a different order, with every claim duplicated.
    rebuilt = RingView(DIVISION, [(writer, claim) for writer in sorted(by_writer) for claim in by_writer[writer] * 2])
    assert view.runs == rebuilt.runs
    assert dict.fromkeys(view.claims) == dict.fromkeys(rebuilt.claims)
    assert dict.fromkeys(view.conflicts) == dict.fromkeys(rebuilt.conflicts)
    assert view.shares() == rebuilt.shares()
    all_claims = [(writer, claim) for writer in by_writer for claim in by_writer[writer]]
    for at in range(SIZE):
        address = Address(at)
        ranks = [rank_of(claim) for _, claim in all_claims if claim.lo <= at < claim.hi]
        ranks += [(0, 0, owner) for lo, hi, owner in DIVISION if lo <= at < hi]
        assert view.owner_at(address) == max(ranks)[2]
        for writer, claims in by_writer.items():
            greatest = max((rank_of(claim) for claim in claims if claim.lo <= at < claim.hi), default=None)
            assert [rank_of(claim) for author, claim in view.claims_at(address) if author == writer] == [
                rank for rank in (greatest,) if rank is not None
            ]


@given(STEPS, BOUNDS)
def test_ownership_queries_agree_with_the_runs_of_the_ring_view(
    steps: list[tuple[PeerName, list[RingClaim]]], bounds: list[int]
) -> None:
    view = RingView(DIVISION)
    for writer, claims in steps:
        view.replace(writer, claims)
    lo, hi = (Address(bound) for bound in bounds)
    runs = view.between(lo, hi)
    for peer in (*NAMES, NOBODY):
        assert view.runs_of(peer, lo, hi) == tuple(run for run in runs if run.owner == peer)
    assert view.owners(lo, hi) == tuple(sorted({run.owner for run in runs} - {NOBODY}))
    sizes = {peer: sum(run.hi - run.lo for run in view.runs if run.owner == peer) for peer in (*NAMES, NOBODY)}
    assert view.shares() == {peer: sizes[peer] for peer in sorted(sizes) if sizes[peer]}
    assert all(
        left.hi < right.lo or left.rank != right.rank for left, right in zip(view.runs, view.runs[1:], strict=False)
    )


@given(st.lists(CLAIMS, max_size=8), st.randoms())
def test_removing_all_layers_in_any_order_leaves_no_state(claims: list[RingClaim], entropy) -> None:
    layers: Layers[RingClaim] = Layers()
    added = [(claim.lo, claim.hi, Layer(rank_of(claim), (claim.free,), claim)) for claim in claims]
    for part in added:
        layers.add(*part)
    entropy.shuffle(added)
    for part in added:
        layers.remove(*part)
    assert list(layers.between(0, SIZE)) == []
    assert (list(layers.groups()), layers.shares()) == ([], {})


@given(BOUNDS, st.sets(st.integers(0, SIZE)))
def test_gaps_are_the_maximal_runs_of_unused_addresses(bounds: list[int], used: set[int]) -> None:
    lo, hi = bounds
    gaps = list(_gaps(Address(lo), Address(hi), [Address(at) for at in sorted(used) if lo <= at < hi]))
    assert [at for start, stop in gaps for at in range(start, stop)] == [at for at in range(lo, hi) if at not in used]
    assert all(left[1] < right[0] for left, right in pairwise(gaps)), "adjacent gaps are merged"


def test_overlapping_claims_of_one_writer_leave_one_claim_per_address() -> None:
    view = RingView(DIVISION)
    view.replace(NAMES[2], [RingClaim(at, SIZE, 0, at, NAMES[2], -1, "", 0) for at in range(SIZE)])
    assert [len(view.claims_at(Address(at))) for at in range(SIZE)] == [1] * SIZE
    assert len(view.runs) == SIZE
