"""Tests the IP address allocator: allocating, claiming and releasing addresses, and granting blocks to other hosts."""

from __future__ import annotations

from dataclasses import replace

import pytest

from core.config import Config, SeedMode
from core.events import ContainerGone, Lookup
from core.facts.keys import peer_key, ring_key
from core.facts.types import PeerRecord, RingClaim, put
from core.ipam.allocation.delayed_release import RELEASE_DELAY_MS
from core.ipam.allocation.pending_allocations import PENDING_MAX
from core.ipam.ring import owned_ranges
from core.ipam.ring.space_requests import AGAIN_MS, REST_MS, SILENCE_MS
from core.protocol.messages import SpaceAsk, SpaceRefused
from core.types import Cidr, address_of, cidr_of, subnet_of
from tests.laws.ipam_cluster import Cluster, Host, cidr_texts

SINGLE = 1
UPPER = (address_of("10.32.0.1"), address_of("10.32.0.63"))


def one_host(universe: str = "10.32.0.0/26") -> Host:
    return Cluster(SINGLE, universe).hosts[0]


def committed_reply(host: Host, request: int) -> str | None:
    host.commit()
    return host.reply(request)


def pending(host: Host) -> list[str]:
    status = host.allocator.describe()
    assert status is not None
    return [wait.why for wait in status.pending]


def lookup(host: Host, ident: str, subnet: str = "") -> str | None:
    request = host.cluster.new_request()
    host.do(lambda: host.requests.lookup(request, Lookup(ident, subnet)))
    return committed_reply(host, request)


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


@pytest.mark.parametrize(
    ("subnet", "error"),
    [
        ("10.32.0.1/26", "! invalid subnet - bits after network prefix are not all zero: 10.32.0.1/26"),
        ("10.32.0.0/31", "! invalid subnet - smaller than minimum size 4: 10.32.0.0/31"),
        ("10.40.0.0/24", "! range 10.40.0.0/24 out of bounds: 10.32.0.0/26"),
        ("nonsense", "! invalid CIDR address: nonsense"),
    ],
)
def test_invalid_or_out_of_range_subnet_is_rejected(subnet: str, error: str) -> None:
    host = one_host()
    assert host.reply(host.allocate("a", subnet)) == error


def test_without_an_ip_range_allocation_fails_and_claims_succeed() -> None:
    host = one_host()
    host.config = Config(host.name, "h1")
    host.boot()
    assert host.reply(host.allocate("a")) == "! IP address allocation must be enabled to use 'net:'"
    assert committed_reply(host, host.claim("a", "10.9.0.1/24")) == ""
    assert host.allocator.describe() is None


def test_a_claimed_address_is_recorded_and_not_assigned_to_others() -> None:
    host = one_host()
    assert committed_reply(host, host.claim("a", "10.32.0.1/26")) == ""
    assert committed_reply(host, host.claim("a", "10.32.0.1/26")) == ""
    assert committed_reply(host, host.allocate("b")) == "10.32.0.2/26"
    assert host.reply(host.claim("b", "10.32.0.1/26")) == ("! Unable to claim: address 10.32.0.1 is already owned by a")
    assert committed_reply(host, host.claim("b", "192.168.0.1/24")) == ""
    assert host.reply(host.claim("b", "10.32.0.1")) == "! Unable to claim: invalid CIDR address: 10.32.0.1"


def test_freeing_an_address_that_the_ident_does_not_have_is_refused() -> None:
    host = one_host()
    host.allocate("a")
    assert host.reply(host.free("b")) == "! Delete: no addresses for b"
    assert host.reply(host.free("a", "10.32.0.9")) == "! Unable to free: Free: address 10.32.0.9 not found for a"
    assert committed_reply(host, host.free("a", "10.32.0.1")) == ""
    assert lookup(host, "a") == ""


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


def test_empty_overlong_or_nul_containing_ident_is_rejected() -> None:
    host = one_host()
    for ident in ("", "x" * 201, "a\0b"):
        assert host.reply(host.allocate(ident)) == "! the container name must be 1 to 200 bytes long"
    assert committed_reply(host, host.allocate("x" * 200)) == "10.32.0.1/26"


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


# Grants between peers.


def fill(host: Host, count: int, subnet: str = "") -> None:
    for index in range(count):
        host.allocate(f"fill{index}", subnet)


def test_a_host_without_free_addresses_is_granted_the_upper_half() -> None:
    cluster = Cluster(2)
    h1, h2 = cluster.hosts
    cluster.settle()
    fill(h1, 31)
    request = h1.allocate("more")
    assert pending(h1) == ["this host has no free address in 10.32.0.0/26; requested more from h2"]
    cluster.settle()
    # The second host owned .32 to .63. It grants the upper half of the usable addresses, and the broadcast address.
    assert h1.reply(request) == "10.32.0.47/26"
    assert h2.owned_blocks() == [(address_of("10.32.0.32"), address_of("10.32.0.47"))]
    cluster.check_safety()


def test_grant_is_recorded_by_the_grantor_and_claimed_by_the_receiver() -> None:
    cluster = Cluster(2)
    h1, h2 = cluster.hosts
    fill(h1, 32)
    cluster.settle()
    by_grantor = [body for _, body in h2.context.facts.of(h2.name, RingClaim) if body.owner == h1.name]
    by_receiver = [body for _, body in h1.context.facts.of(h1.name, RingClaim)]
    assert [(claim.epoch, claim.why) for claim in by_grantor] == [
        (1, f"given by {h2.name} to {h1.name} on its request")
    ]
    assert any(claim.epoch > 1 and claim.lo <= by_grantor[0].lo < claim.hi for claim in by_receiver)


def test_duplicate_space_request_results_in_one_grant() -> None:
    cluster = Cluster(2)
    h1, h2 = cluster.hosts
    space_request = SpaceAsk(address_of("10.32.0.1"), address_of("10.32.0.63"), False)
    for _ in range(2):
        h2.do(lambda: h2.allocator.received(h1.name, space_request))
    assert sum(hi - lo for lo, hi in h2.owned_blocks()) == 15
    assert cluster.packets == []


def test_refused_space_request_is_sent_to_the_next_owner() -> None:
    cluster = Cluster(3)
    h1, h2, h3 = cluster.hosts
    fill(h1, 31)
    fill(h2, 16)
    h1.allocate("more")
    assert [packet.destination for packet in cluster.packets] == [h2.name]
    cluster.deliver(0)
    assert cluster.packets[0].body == SpaceRefused(
        address_of("10.32.0.1"), address_of("10.32.0.63"), "nothing is free here"
    )
    cluster.deliver(0)
    assert [packet.destination for packet in cluster.packets] == [h3.name]


def test_timed_out_space_request_is_sent_to_the_next_owner() -> None:
    cluster = Cluster(3)
    h1, _, h3 = cluster.hosts
    fill(h1, 31)
    h1.allocate("more")
    cluster.packets.clear()
    cluster.now_ms += SILENCE_MS
    h1.fire("ipam/ask")
    assert [packet.destination for packet in cluster.packets] == [h3.name]


def test_unreachable_owners_are_reported_with_advice_and_retried() -> None:
    cluster = Cluster(3)
    h1, *_ = cluster.hosts
    cluster.settle()
    cluster.partition(h1)
    fill(h1, 31)
    request = h1.allocate("more")
    assert pending(h1) == [
        "no free address in 10.32.0.0/26: 2 other owners, 2 unreachable (h2, h3); "
        "wait for them or run 'weave rmpeer h2 h3' "
        "(this host has seen h2, h3 unreachable for only 2 minutes; do not remove a host that may come back)"
    ]
    status = h1.allocator.describe()
    assert status is not None
    assert status.state == "all IP ranges owned by unreachable peers - use 'rmpeer' if they are dead"
    cluster.heal()
    cluster.now_ms += REST_MS
    h1.fire("ipam/ask")
    cluster.settle(1000)
    assert h1.reply(request) is not None


def test_fragmented_free_addresses_are_granted_without_long_delays() -> None:
    cluster = Cluster(2)
    h1, h2 = cluster.hosts
    fill(h2, 31)
    for index in (1, 3, 5, 7):
        h2.free(f"fill{index}")
    fill(h1, 31)
    requests = [h1.allocate(f"more{index}") for index in range(4)]
    cluster.settle(4 * AGAIN_MS)
    assert None not in [h1.reply(request) for request in requests]


def test_grants_are_not_merged_before_the_receiver_has_claimed_them(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(owned_ranges, "COMPACT_FROM_CLAIMS", 1)
    cluster = Cluster(3, mode=SeedMode("seed", (Cluster(1).hosts[0].name,)))
    h1, h2, h3 = cluster.hosts
    for host in (h2, h3):
        h1.do(lambda host=host: h1.allocator.received(host.name, SpaceAsk(*UPPER, False)))
    h1.do(h1.allocator.facts_changed)
    grants = [body.owner for _, body in h1.context.facts.of(h1.name, RingClaim) if body.owner != h1.name]
    assert sorted(grants) == [h2.name, h3.name]


def test_allocation_waits_while_all_owners_are_full_and_resumes_after_a_release() -> None:
    cluster = Cluster(2)
    h1, h2 = cluster.hosts
    fill(h1, 31)
    fill(h2, 31)
    cluster.settle()
    request = h1.allocate("more")
    cluster.settle(60_000)
    assert h1.reply(request) is None
    assert pending(h1)[0].startswith("no free address in 10.32.0.0/26: 1 other owner, none has any")
    h2.free("fill3")
    cluster.settle(60_000)
    assert h1.reply(request) == "10.32.0.35/26"


def test_a_claim_in_another_peers_range_moves_that_address_only() -> None:
    cluster = Cluster(2)
    h1, h2 = cluster.hosts
    request = h1.claim("a", "10.32.0.40/26")
    cluster.settle()
    assert h1.reply(request) == ""
    assert (address_of("10.32.0.40"), address_of("10.32.0.41")) in h1.owned_blocks()
    cluster.check_safety()
    assert sum(hi - lo for lo, hi in h2.owned_blocks()) == 31


def test_claim_of_an_address_in_use_on_another_host_fails_and_names_the_holder() -> None:
    cluster = Cluster(2)
    h1, h2 = cluster.hosts
    h2.claim("b", "10.32.0.40/26")
    cluster.settle()
    request = h1.claim("a", "10.32.0.40/26")
    cluster.settle()
    assert h1.reply(request) == (
        "! Unable to claim: address 10.32.0.40 is owned by other peer h2 - address 10.32.0.40 is in use by b"
    )


def test_claim_times_out_if_the_owner_is_unreachable() -> None:
    cluster = Cluster(2)
    h1, _ = cluster.hosts
    cluster.settle()
    cluster.partition(h1)
    request = h1.claim("a", "10.32.0.40/26")
    cluster.settle(REST_MS)
    assert h1.reply(request) is None
    cluster.settle(200_000)
    assert h1.reply(request) == "! Unable to claim: address 10.32.0.40 is owned by other peer h2 - it is not responding"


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


def test_a_new_incarnation_assigns_nothing_before_it_has_adopted_the_old_one() -> None:
    cluster = Cluster(2)
    h1, h2 = cluster.hosts
    h1.allocate("a")
    claim_request = h2.claim("b", "10.32.0.20/26")
    cluster.settle()
    assert h2.reply(claim_request) == ""
    h1.wipe()
    cluster.exchange()
    h1.in_sync = True
    request = h1.allocate("c")
    assert committed_reply(h1, request) is None

    def adopt() -> None:
        assert h1.allocator.adopt()
        h1.context.write(put(peer_key(), PeerRecord("h1", "0", 6783, 1)))
        h1.allocator.facts_changed()

    h1.do(adopt)
    h1.do(lambda: h1.context.forget_superseded(h1.name))
    assert committed_reply(h1, request) == "10.32.0.2/26"
    assert h1.allocator.held("a") == (cidr_of("10.32.0.1/26"),)
    cluster.settle()
    cluster.check_safety()
    assert not any(lo <= address_of("10.32.0.20") < hi for lo, hi in h1.owned_blocks())
