"""Tests which claims a host merges when it has many."""

import pytest

from core.facts.keys import ring_key
from core.facts.types import RingClaim, put
from core.ipam.ring import owned_ranges
from core.types import Address
from tests.unit.core.ipam.clusters import one_host


@pytest.mark.parametrize(("generation", "is_merged"), [(0, False), (1, True)])
def test_only_claims_from_takeovers_are_merged_as_such(
    monkeypatch: pytest.MonkeyPatch, generation: int, is_merged: bool
) -> None:
    monkeypatch.setattr(owned_ranges, "COMPACT_FROM_CLAIMS", 2)
    host = one_host()
    host.cluster.settle()
    (owned,) = host.allocator.space.ranges()
    for lo in map(Address, (owned.lo, owned.lo + 1)):
        claim = RingClaim(lo, lo + 1, generation, 9, host.name, 0, f"reason {lo}", 0)
        host.context.write(put(ring_key(host.allocator.ring.ring_id, lo), claim))
    host.allocator.space.settle()
    reasons = [claim.why for _, claim in host.context.facts.of(host.name, RingClaim)]
    assert sum(why.startswith("reason") for why in reasons) == (0 if is_merged else 2)
