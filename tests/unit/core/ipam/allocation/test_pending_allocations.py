"""Tests the explanation that is reported for a pending address request."""

from core.facts.causes import reason_of
from core.facts.keys import ring_key, takeover_key
from core.facts.types import RingClaim, TakeoverRecord, put
from core.ipam.allocation.leases import Leases
from core.ipam.allocation.pending_allocations import AddressFinder, PendingAllocation, SpaceNeeded
from core.ipam.nested_subnets import NestedSubnets
from core.ipam.ring.owned_ranges import Space
from core.ipam.ring.ring_membership import RingMembership
from core.ipam.ring.space_requests import SpaceRequests
from core.types import Address, address_of, cidr_of
from crdt.fact import Change
from tests.laws.ipam_cluster import Cluster, Host


def receive_change(host: Host, other: Host, change: Change) -> None:
    """Let a host receive a change without reacting to it yet."""
    other.do(lambda: other.context.write(change))
    other.commit()
    host.context.learn(other.context.store.delta_for(other.context.facts.me, 0))


def test_pending_claim_explains_that_a_fenced_peers_grant_has_no_owner() -> None:
    cluster = Cluster(3)
    h1, h2, last = cluster.hosts
    cluster.settle()
    context, ring, universe = h1.context, h1.allocator.ring, h1.config.universe
    assert ring is not None
    assert universe is not None
    lo = address_of("10.32.0.40")
    grant = RingClaim(lo, lo + 1, 0, 1, h1.name, -1, "given", 0)
    receive_change(h1, h2, put(ring_key(ring.ring_id, lo), grant))
    leases, membership = Leases(context), RingMembership(context, universe)
    requests = SpaceRequests(context, ring, membership)
    finder = AddressFinder(context, ring, leases, Space(context, ring, leases), requests, (), NestedSubnets(context))
    allocation = PendingAllocation("key", "a", (cidr_of("10.32.0.40/26"),), lambda _result: None, reason_of("claim"))

    def why() -> str:
        result = finder.look(allocation)
        assert isinstance(result, SpaceNeeded)
        assert result.ranges == ((lo, Address(lo + 1), True),)
        return result.delay.why

    context.facts.fence({h2.name: {h2.context.facts.me.incarnation: 0}})
    assert why() == (
        "address 10.32.0.40 was transferred by h2 to an unknown owner: connect the hosts that are missing from "
        "'weave status peers', then try again"
    )
    receive_change(h1, last, put(takeover_key(), TakeoverRecord((h2.name,), 1, "ballot", True, 0)))
    assert why() == (
        "address 10.32.0.40 was transferred by h2 after h3 had started removing h2, so it has no owner until the "
        "removal completes: see 'weave status ipam', then try again"
    )
