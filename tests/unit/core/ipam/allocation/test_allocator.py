"""Tests the IP address allocator: allocating and releasing addresses, and the requests that wait for them."""

from dataclasses import replace

import pytest

from core.config import SeedMode
from core.events import ContainerGone
from core.facts.keys import ring_key
from core.facts.types import RingClaim, put
from core.ipam.allocation.delayed_release import RELEASE_DELAY_MS
from core.ipam.allocation.pending_allocations import PENDING_MAX
from core.ipam.ring import owned_ranges
from core.protocol.messages import SpaceAsk
from core.types import Cidr, address_of, cidr_of, subnet_of
from tests.laws.ipam_cluster import Cluster, cidr_texts
from tests.unit.core.ipam.clusters import committed_reply, fill, lookup, one_host, pending

UPPER = (address_of("10.32.0.1"), address_of("10.32.0.63"))


def test_allocation_returns_the_lowest_free_address_and_is_idempotent() -> None:
    host = one_host()
    assert [committed_reply(host, host.allocate(ident)) for ident in ("a", "b", "a")] == [
        "10.32.0.1/26",
        "10.32.0.2/26",
        "10.32.0.1/26",
    ]
    host.free("a")
    assert committed_reply(host, host.allocate("c")) == "10.32.0.1/26"


def test_the_first_and_last_address_of_a_subnet_are_never_assigned() -> None:
    host = one_host()
    replies = [committed_reply(host, host.allocate(ident, "10.32.0.8/30")) for ident in "abc"]
    assert replies == ["10.32.0.9/30", "10.32.0.10/30", None]


def test_one_ident_has_an_address_per_subnet() -> None:
    host = one_host()
    assert committed_reply(host, host.allocate("a", "10.32.0.16/28")) == "10.32.0.17/28"
    assert committed_reply(host, host.allocate("a")) == "10.32.0.1/26"
    assert lookup(host, "a") == "10.32.0.1/26 10.32.0.17/28"
    assert lookup(host, "a", "10.32.0.16/28") == "10.32.0.17/28"
    assert lookup(host, "b") == ""


def test_allocation_does_not_complete_before_the_disk_commit() -> None:
    host = one_host()
    request = host.allocate("a")
    assert host.reply(request) is None
    host.crash()
    assert host.leases_by_address() == {}
    assert committed_reply(host, host.allocate("b")) == "10.32.0.1/26"


def test_leases_survive_a_restart() -> None:
    host = one_host()
    host.allocate("a")
    host.commit()
    host.crash()
    assert committed_reply(host, host.allocate("b")) == "10.32.0.2/26"
    assert host.allocator.held("a") == (cidr_of("10.32.0.1/26"),)


def test_exited_container_keeps_its_address_for_the_release_delay() -> None:
    host = one_host()
    host.allocate("a")
    host.do(lambda: host.allocator.container_gone(ContainerGone("a")))
    assert committed_reply(host, host.allocate("b")) == "10.32.0.2/26"
    assert host.pending_releases == {"ipam/gone/a": RELEASE_DELAY_MS}
    host.fire("ipam/gone/a")
    assert committed_reply(host, host.allocate("c")) == "10.32.0.1/26"


def test_restarted_container_keeps_its_address_and_cancels_the_release() -> None:
    host = one_host()
    host.allocate("a")
    host.do(lambda: host.allocator.container_gone(ContainerGone("a")))
    assert committed_reply(host, host.allocate("a")) == "10.32.0.1/26"
    assert host.pending_releases == {}


def test_container_exit_fails_its_pending_allocation() -> None:
    host = one_host("10.32.0.0/30")
    host.allocate("a")
    host.allocate("b")
    request = host.allocate("c")
    host.do(lambda: host.allocator.container_gone(ContainerGone("c")))
    assert host.reply(request) == "! container c has exited"
    assert pending(host) == []


def test_pending_requests_are_served_in_order_when_addresses_are_released() -> None:
    host = one_host("10.32.0.0/30")
    for ident in ("a", "b"):
        host.allocate(ident)
    third, fourth = host.allocate("c"), host.allocate("d")
    assert committed_reply(host, third) is None
    host.free("a")
    assert (committed_reply(host, third), committed_reply(host, fourth)) == ("10.32.0.1/30", None)


def test_cancelled_allocation_leaves_no_lease_or_pending_request() -> None:
    host = one_host("10.32.0.0/30")
    for ident in ("a", "b"):
        host.allocate(ident)
    request = host.allocate("c")
    host.cancel(request)
    host.free("a")
    assert committed_reply(host, request) is None
    assert sorted(host.leases_by_address().values()) == ["b"]
    assert pending(host) == []


def test_a_request_for_two_subnets_gets_both_addresses_or_none() -> None:
    host = one_host()
    for ident in ("a", "b"):
        host.allocate(ident, "10.32.0.8/30")
    results: list[str] = []
    subnets = (subnet_of("10.32.0.16/28"), subnet_of("10.32.0.8/30"))
    host.do(lambda: host.allocator.wait_for("k", "c", subnets, lambda result: results.append(cidr_texts(result))))
    assert results == []
    assert host.allocator.held("c") == ()
    host.free("b")
    assert results == ["10.32.0.17/28 10.32.0.10/30"]


def test_allocation_callback_can_start_another_allocation() -> None:
    host = one_host()
    results: list[str] = []

    def allocate_again(result: tuple[Cidr, ...] | str) -> None:
        results.append(cidr_texts(result))
        subnets = (subnet_of("10.32.0.0/28"),)
        host.allocator.wait_for("k", "a", subnets, lambda other: results.append(cidr_texts(other)))

    host.do(lambda: host.allocator.wait_for("k", "a", (subnet_of("10.32.0.0/26"),), allocate_again))
    assert results == ["10.32.0.1/26", "10.32.0.2/28"]


def test_allocation_beyond_the_pending_request_limit_is_rejected() -> None:
    host = one_host("10.32.0.0/30")
    host.in_sync = False
    for index in range(PENDING_MAX):
        host.allocate(f"c{index}")
    assert host.reply(host.allocate("one more")) == (
        f"! too many pending address requests (limit {PENDING_MAX}): catching up with the other peers"
    )


def test_nothing_is_allocated_or_granted_before_the_host_is_in_sync() -> None:
    cluster = Cluster(2)
    h1, h2 = cluster.hosts
    h1.in_sync = False
    request = h1.allocate("a")
    h1.do(lambda: h1.allocator.received(h2.name, SpaceAsk(*UPPER, False)))
    assert committed_reply(h1, request) is None
    assert pending(h1) == ["catching up with the other peers"]
    assert cluster.packets == []
    h1.in_sync = True
    h1.do(h1.allocator.facts_changed)
    assert committed_reply(h1, request) == "10.32.0.1/26"


def test_grants_are_not_merged_before_the_receiver_has_claimed_them(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(owned_ranges, "COMPACT_FROM_CLAIMS", 1)
    cluster = Cluster(3, mode=SeedMode("seed", (Cluster(1).hosts[0].name,)))
    h1, h2, h3 = cluster.hosts
    for host in (h2, h3):
        h1.do(lambda host=host: h1.allocator.received(host.name, SpaceAsk(*UPPER, False)))
    h1.do(h1.allocator.facts_changed)
    grants = [body.owner for _, body in h1.context.facts.of(h1.name, RingClaim) if body.owner != h1.name]
    assert sorted(grants) == [h2.name, h3.name]


def test_confirmed_grants_are_merged_and_stay_in_effect(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(owned_ranges, "COMPACT_FROM_CLAIMS", 1)
    cluster = Cluster(3, mode=SeedMode("seed", (Cluster(1).hosts[0].name,)))
    h1, h2, h3 = cluster.hosts
    for ident, host in (("a", h2), ("b", h3)):
        host.allocate(ident)
        cluster.settle()
    grants = [body for _, body in h1.context.facts.of(h1.name, RingClaim) if body.owner != h1.name]
    assert [(grant.owner, grant.hi - grant.lo) for grant in grants] == [("-", 8)]
    cluster.check_safety()
    owned = sorted((run.lo, run.hi) for run in h1.allocator._ready().space.ranges())
    assert owned == [
        (address_of("10.32.0.0"), address_of("10.32.0.28")),
        (address_of("10.32.0.36"), address_of("10.32.0.64")),
    ]


def test_own_grant_overrides_an_equal_rank_claim_that_names_this_host() -> None:
    cluster = Cluster(2)
    h1, h2 = cluster.hosts
    h2.do(lambda: h2.allocator.received(h1.name, SpaceAsk(*UPPER, False)))
    assert h2.owned_blocks() == [(address_of("10.32.0.32"), address_of("10.32.0.47"))]
    grant = next(body for _, body in h2.context.facts.of(h2.name, RingClaim) if body.owner == h1.name)
    forged = replace(grant, owner=h2.name)
    ring_id = h2.allocator.describe().ring_id
    h1.do(lambda: h1.context.write(put(ring_key(ring_id, grant.lo), forged)))
    h1.commit()
    cluster.share(h1, h2, h1.origin)
    cluster.deliver(0)
    assert h2.owned_blocks() == [(address_of("10.32.0.32"), address_of("10.32.0.47"))]


def test_allocations_with_ample_free_space_write_no_free_space_hints() -> None:
    host = one_host("10.32.0.0/22")
    cluster = host.cluster
    cluster.settle()
    host.commit()
    before = host.context.store.head(host.origin)
    fill(host, 200)
    host.commit()
    claims = [body for _, body in host.context.facts.of(host.name, RingClaim)]
    after = host.context.store.head(host.origin)
    assert before is not None
    assert after is not None
    assert claims == []
    assert after.seq - before.seq == 200
