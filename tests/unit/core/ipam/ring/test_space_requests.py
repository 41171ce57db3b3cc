"""Tests how a host requests address space from one owner after another."""

from dataclasses import replace

import pytest

from core.facts.keys import peer_key
from core.facts.types import PeerRecord, put
from core.ipam.allocation.pending_reasons import RANGE_FULL_HINT, Obstacle
from core.ipam.ring.space_requests import REST_MS, SILENCE_MS
from core.protocol.messages import SpaceAsk, SpaceRefused
from core.types import LinkId, address_of
from tests.laws.ipam_cluster import Cluster, Host
from tests.unit.core.ipam.clusters import fill, pending
from tests.unit.core.ipam.removal.rmpeer import remove, request_removal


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


def requests_after_a_change(host: Host) -> list[SpaceAsk]:
    """Change a fact that makes a host check its requests, and return those that it sends."""
    host.cluster.packets.clear()
    host.cluster.now_ms += 1_000
    host.context.write(put(peer_key(), PeerRecord(f"renamed at {host.cluster.now_ms}", "0", 6783, 0)))
    host.do(host.allocator.facts_changed)
    return [packet.body for packet in host.cluster.packets if isinstance(packet.body, SpaceAsk)]


def test_request_is_repeated_once_over_each_new_connection_and_keeps_its_deadline() -> None:
    h1, h2 = Cluster(2).hosts
    h1.connections[h2.name] = LinkId(1)
    fill(h1, 31)
    h1.allocate("more")
    due_ms, repeats = h1.timers["ipam/ask"], []
    for connection in (1, 2, 2, 3):
        h1.connections[h2.name] = LinkId(connection)
        repeats.append(len(requests_after_a_change(h1)))
    assert repeats == [0, 1, 0, 1]
    assert h1.timers["ipam/ask"] == due_ms


def test_request_is_not_repeated_when_its_connection_closes() -> None:
    h1, h2 = Cluster(2).hosts
    h1.connections[h2.name] = LinkId(1)
    h1.claim("a", "10.32.0.40/26")
    del h1.connections[h2.name]
    assert requests_after_a_change(h1) == []


def test_all_relayed_requests_are_repeated_when_their_owner_connects() -> None:
    h1, h2 = Cluster(2).hosts
    addresses = ("10.32.0.40", "10.32.0.50")
    for address in addresses:
        h1.claim(address, f"{address}/26")
    h1.connections[h2.name] = LinkId(1)
    assert [request.lo for request in requests_after_a_change(h1)] == [address_of(address) for address in addresses]


def test_reachable_owner_without_a_route_is_skipped_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(3)
    h1, h2, h3 = cluster.hosts
    send_to = h1.send_to
    monkeypatch.setattr(h1, "send_to", lambda peer, body: peer != h2.name and send_to(peer, body))
    fill(h1, 31)
    h1.allocate("more")
    assert [packet.destination for packet in cluster.packets] == [h3.name]


@pytest.mark.parametrize("ephemeral_ms", [0, 60_000])
def test_request_states_whether_its_sender_is_ephemeral(ephemeral_ms: int) -> None:
    cluster = Cluster(2)
    h1, _ = cluster.hosts
    h1.config = replace(h1.config, ephemeral_ms=ephemeral_ms)
    h1.boot()
    h1.do(lambda: h1.allocator.allow_until(60_000) if ephemeral_ms else None)
    h1.claim("a", "10.32.0.40/26")
    assert [packet.body.is_ephemeral for packet in cluster.packets] == [ephemeral_ms > 0]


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


def cluster_with_a_dead_remover(target: str, *, remover_leases: int = 16) -> Cluster:
    """Return four hosts. h3 has died while it was removing h1 or h2, and by default only h2 has free addresses."""
    cluster = Cluster(4)
    h1, h2, remover, voter = cluster.hosts
    for host, count in ((h1, 15), (remover, remover_leases), (voter, 15)):
        fill(host, count)
    cluster.settle()
    victim = h1 if target == "h1" else h2
    victim.is_up = voter.is_up = False
    remove(remover, target, force=True)
    remover.is_up = False
    victim.is_up = voter.is_up = True
    cluster.settle()
    return cluster


@pytest.mark.parametrize("target", ["h1", "h2"], ids=["requester", "owner"])
def test_dead_remover_that_blocks_a_grant_is_named_with_advice_that_works(target: str) -> None:
    cluster = cluster_with_a_dead_remover(target)
    h1 = cluster.hosts[0]
    request = h1.allocate("more")
    cluster.settle(60_000)
    (waiting,) = h1.allocator.describe().pending
    assert waiting.obstacle is Obstacle.FULL, "the range may really be full, so clients must not wait for ever"
    assert waiting.why.endswith(RANGE_FULL_HINT)
    assert waiting.why.startswith(
        "no free address in 10.32.0.0/26: 3 other owners, none grants any, possibly because of an unfinished removal "
        "on h3 (unreachable); wait for them or run 'weave rmpeer h3' (this host has seen h3 unreachable for only"
    )
    assert remove(h1, "h3") == "16 IPs taken over from h3"
    assert str(h1.reply(request)).endswith("/26")


def test_dead_remover_is_not_named_if_its_target_has_no_free_address() -> None:
    cluster = cluster_with_a_dead_remover("h2")
    h1, h2, *_ = cluster.hosts
    fill(h2, 16)
    cluster.settle()
    h1.allocate("more")
    cluster.settle(60_000)
    assert pending(h1)[0].startswith("no free address in 10.32.0.0/26: 3 other owners, none has any")


def test_reachable_remover_is_not_named() -> None:
    cluster = Cluster(4)
    h1, h2, remover, voter = cluster.hosts
    for host, count in ((h1, 15), (remover, 16), (voter, 15)):
        fill(host, count)
    cluster.settle()
    h2.is_up = False
    request_removal(remover, "h2")
    h2.is_up = True
    cluster.settle(1_000)
    request = h1.allocate("more")
    cluster.settle(1_000)
    assert "rmpeer" not in pending(h1)[0]
    cluster.settle(60_000)
    assert str(h1.reply(request)).endswith("/26")


def test_dead_remover_with_free_addresses_is_named_only_as_an_owner() -> None:
    cluster = cluster_with_a_dead_remover("h2", remover_leases=0)
    h1 = cluster.hosts[0]
    h1.allocate("more")
    cluster.settle(60_000)
    assert "3 other owners, 1 unreachable (h3); wait for them or run 'weave rmpeer h3' (" in pending(h1)[0]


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


def test_lost_request_to_the_only_other_owner_is_repeated_within_a_minute() -> None:
    cluster = Cluster(2)
    h1, _ = cluster.hosts
    cluster.settle()
    fill(h1, 31)
    request = h1.allocate("more")
    cluster.packets.clear()
    cluster.settle(60_000)
    assert h1.reply(request) == "10.32.0.47/26"
