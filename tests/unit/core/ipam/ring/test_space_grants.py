"""Tests how a host serves other hosts' requests for address space."""

from core.facts.types import RingClaim
from core.ipam.ring.space_requests import AGAIN_MS
from core.protocol.messages import SpaceAsk
from core.types import address_of
from tests.laws.ipam_cluster import Cluster
from tests.unit.core.ipam.clusters import deliver_stream, fill, pending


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


def test_stream_of_the_grantor_alone_shows_a_grant_after_its_receiver_has_claimed_it() -> None:
    cluster = Cluster(3)
    receiver, grantor, late = cluster.hosts
    cluster.partition(late)
    fill(receiver, 32)
    cluster.settle()
    # The grantor rewrites its claims when its free space shrinks.
    fill(grantor, 7)
    cluster.settle()
    cluster.heal()
    deliver_stream(grantor, late)
    assert [(run.lo, run.hi) for run in late.allocator.ring.view().runs_of(grantor.name)] == grantor.owned_blocks()
