"""Property tests of single- and dual-stack IP ranges: each family is divided separately; every address has an owner."""

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from core.facts.types import RingClaim
from core.ipam.address_range import Universe, universe_of
from core.ipam.ring.bootstrap import _division
from core.ipam.ring.ring import RingView, is_valid_claim
from core.types import Address, PeerName, Subnet, address_of

NAMES = tuple(f"{index:02x}:00:00:00:00:00" for index in range(1, 10))


@st.composite
def universes(draw: st.DrawFn) -> Universe:
    """Generate single-stack and dual-stack IP ranges of every size."""
    parts = []
    has_ipv4, has_ipv6 = draw(st.sampled_from([(True, False), (False, True), (True, True), (True, True)]))
    if has_ipv4:
        parts.append(_subnet(address_of("10.0.0.0"), draw(st.integers(8, 30)), draw(st.integers(0, 1 << 20))))
    if has_ipv6:
        parts.append(_subnet(address_of("fd00::"), draw(st.integers(8, 126)), draw(st.integers(0, 1 << 100))))
    return Universe(tuple(parts))


def _subnet(base: Address, prefix: int, index: int) -> Subnet:
    first = Subnet(base, prefix)
    count = Subnet(base, 8).size // first.size
    return Subnet(Address(base + index % count * first.size), prefix)


@st.composite
def claims(draw: st.DrawFn, universe: Universe) -> list[tuple[PeerName, RingClaim]]:
    """Generate valid and invalid claims: within one family's range, across both, and outside them."""
    bounds_of_parts = sorted(
        {bound for part in universe.parts for bound in (part.lo, part.hi, part.lo + part.size // 3)}
    )
    bounds_of_parts = [0, *bounds_of_parts, 1 << 128]
    generated = []
    for _ in range(draw(st.integers(0, 6))):
        lo = draw(st.sampled_from(bounds_of_parts)) + draw(st.integers(0, 9))
        hi = draw(st.sampled_from(bounds_of_parts)) - draw(st.integers(0, 9))
        rank = (draw(st.integers(0, 2)), draw(st.integers(0, 3)))
        writer, owner = (draw(st.sampled_from(NAMES[:3])) for _ in range(2))
        generated.append((PeerName(writer), RingClaim(lo, hi, *rank, owner, draw(st.integers(-1, 128)), "", 0)))
    return generated


@given(universes(), st.sets(st.sampled_from(NAMES), min_size=1))
def test_each_address_family_is_divided_independently(universe: Universe, peers: set[str]) -> None:
    names = tuple(sorted(peers))
    division = _division(universe, names)
    per_family = [share for part in universe.parts for share in _division(Universe((part,)), names)]
    assert list(division) == per_family


@given(st.data(), universes(), st.sets(st.sampled_from(NAMES), min_size=1))
def test_ring_covers_exactly_the_ip_range_of_each_family(
    data: st.DataObject, universe: Universe, peers: set[str]
) -> None:
    valid_claims = [pair for pair in data.draw(claims(universe)) if is_valid_claim(pair[1], universe)]
    view = RingView(_division(universe, tuple(sorted(peers))), valid_claims)
    for part in universe.parts:
        runs = view.between(part.lo, part.hi)
        assert (runs[0].lo, runs[-1].hi) == (part.lo, part.hi)
        assert all(left.hi == right.lo for left, right in pairwise(runs))
        assert sum(view.shares(part.lo, part.hi).values()) == part.size
    assert sum(run.hi - run.lo for run in view.runs) == universe.size


@given(universes())
def test_ip_range_survives_a_format_and_parse_round_trip(universe: Universe) -> None:
    assert universe_of(str(universe)) == universe
