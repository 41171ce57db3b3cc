"""Tests taking over the address blocks of dead peers (`weave rmpeer`)."""

from core.config import SeedMode
from core.events import ContainerGone
from core.facts.keys import fence_key, node_key
from core.facts.types import FenceRecord, NodeRecord, RetiredRecord, TakeoverRecord, put
from core.ipam.address_range import hosts_of
from core.protocol.messages import SpaceAsk
from core.types import PeerName, address_of, subnet_of
from tests.laws.ipam_cluster import Cluster, Host
from tests.unit.core.ipam.clusters import deliver_stream
from tests.unit.core.ipam.removal.rmpeer import remove, request_removal, three_hosts


def shares(host: Host) -> list[tuple[str, int]]:
    status = host.allocator.describe()
    assert status is not None
    return [(owner.nickname, owner.addresses) for owner in status.owners]


def test_the_ranges_of_a_dead_peer_are_taken_over_and_all_hosts_agree() -> None:
    cluster, h1, h2, dead = three_hosts()
    dead.is_up = False
    assert remove(h1, "h3") == "16 IPs taken over from h3"
    cluster.settle()
    assert shares(h1) == [("h1", 48), ("h2", 16)]
    assert shares(h2) == [("h2", 16), ("h1", 48)]
    assert h1.context.facts.get(h1.name, f"retired/{dead.name}", RetiredRecord) == RetiredRecord(1, 3, 0, ())


def test_several_peers_are_removed_at_once_by_name_or_nickname() -> None:
    cluster, h1, h2, dead = three_hosts()
    h2.is_up = dead.is_up = False
    assert remove(h1, h2.name, "h3") == f"16 IPs taken over from {h2.name}\n16 IPs taken over from h3"
    assert shares(h1) == [("h1", 64)]
    assert cluster.now_ms > 0


def test_rmpeer_rejects_this_host_and_connected_or_unknown_peers() -> None:
    _, h1, h2, dead = three_hosts()
    dead.is_up = False
    for name, why in (
        ("h1", "! h1 is this host: "),
        ("h2", "! h2 is connected, or was a minute ago: "),
        ("nobody", "! unknown peer nobody: "),
    ):
        reply = remove(h1, "h3", name)
        assert reply is not None
        assert reply.startswith(why)
    assert shares(h1) == [("h1", 32), ("h2", 16), ("h3", 16)]
    assert h2.is_up


def test_returning_removed_peer_loses_its_blocks_but_its_leases_are_not_reused() -> None:
    cluster, h1, _, dead = three_hosts()
    dead.allocate("old")
    cluster.settle()
    assert dead.leases_by_address() == {address_of("10.32.0.48"): "old"}
    cluster.partition(dead)
    remove(h1, "h3")
    dead.allocate("sign of life")
    cluster.heal()
    cluster.settle()
    assert dead.owned_blocks() == []
    request = h1.claim("new", "10.32.0.48/26")
    cluster.settle()
    assert h1.reply(request) == "! Unable to claim: address 10.32.0.48 is still in use on h3: free it there first"
    status = dead.allocator.describe()
    assert status is not None
    assert status.stranded == (
        ("10.32.0.48", "old", h1.name),
        ("10.32.0.49", "sign of life", h1.name),
    )
    for index in range(33):
        h1.allocate(f"fill{index}")
    h1.commit()
    assert address_of("10.32.0.48") not in h1.leases_by_address()
    next_request = dead.allocate("next")
    cluster.settle()
    reply = dead.reply(next_request)
    assert reply is not None
    cluster.check_safety()


def test_addresses_of_removed_peers_can_be_assigned_again() -> None:
    cluster, h1, _, dead = three_hosts()
    dead.allocate("old")
    cluster.settle()
    dead.is_up = False
    remove(h1, "h3")
    cluster.settle()
    request = h1.claim("new", "10.32.0.48/26")
    cluster.settle()
    assert h1.reply(request) == ""


def test_rmpeer_fails_unless_all_other_hosts_respond() -> None:
    cluster, h1, h2, dead = three_hosts()
    dead.is_up = False
    cluster.partition(h2)
    reply = remove(h1, "h3")
    assert reply is not None
    assert reply.startswith("! h3 cannot be removed safely: h2 may have received addresses from it and did not")
    assert "'weave rmpeer h3 h2'" in reply
    cluster.heal()
    cluster.settle()
    assert shares(h1) == [("h1", 32), ("h2", 16), ("h3", 16)]
    assert list(h2.context.facts.of(h2.name, FenceRecord)) == [], "a withdrawn takeover leaves no fences"


def test_the_last_grant_of_a_dead_peer_stays_with_its_receiver() -> None:
    cluster, h1, h2, dead = three_hosts()
    for index in range(16):
        h2.allocate(f"c{index}")
    cluster.settle()
    cluster.partition(h1)
    late = h2.allocate("late")
    cluster.exchange()
    cluster.exchange()
    cluster.exchange()
    assert h2.reply(late) == "10.32.0.55/26", "h3 granted the address, and h1 has not learned of the grant"
    dead.is_up = False
    cluster.heal()
    assert remove(h1, "h3") == "7 IPs taken over from h3"
    assert h2.reply(h2.allocate("more")) is None
    cluster.settle()
    cluster.check_safety()


def test_grant_arriving_after_the_fence_cannot_be_used_by_its_receiver() -> None:
    cluster, h1, h2, dead = three_hosts()
    for index in range(16):
        h2.allocate(f"c{index}")
    cluster.settle()
    cluster.partition(dead)
    request_removal(h1, "h3")
    h1.commit()
    cluster.share(h1, h2, h1.origin)
    cluster.deliver(0)
    h2.commit()
    assert h2.context.facts.get(h2.name, f"fence/{dead.name}", FenceRecord) is not None
    cluster.heal()
    late = h2.allocate("late")
    dead.do(lambda: dead.allocator.received(h2.name, SpaceAsk(*hosts_of(subnet_of("10.32.0.0/26")), False)))
    dead.commit()
    cluster.share(dead, h2, dead.origin)
    while cluster.packets:
        cluster.deliver(0)
    h2.commit()
    assert h2.reply(late) is None
    assert all(hi <= address_of("10.32.0.48") for _, hi in h2.owned_blocks() if hi > address_of("10.32.0.40"))
    cluster.check_safety()


def fenced_for(voter: Host, target: Host) -> str | None:
    """Return the remover to which a voter has given its fence."""
    fence = voter.context.facts.get(voter.name, fence_key(target.name), FenceRecord)
    return fence and fence.taker


def test_voter_grants_no_addresses_to_a_fenced_peer() -> None:
    cluster, h1, h2, dead = three_hosts()
    cluster.partition(dead)
    request_removal(h1, "h3")
    deliver_stream(h1, h2)
    before = h2.owned_blocks()
    h2.do(lambda: h2.allocator.received(dead.name, SpaceAsk(*hosts_of(subnet_of("10.32.0.0/26")), False)))
    assert (fenced_for(h2, dead), h2.owned_blocks()) == (h1.name, before)


def test_voter_keeps_its_fence_for_the_first_remover() -> None:
    cluster = Cluster(4)
    cluster.settle()
    h1, h2, voter, dead = cluster.hosts
    dead.is_up = False
    for remover in (h1, h2):
        request_removal(remover, "h4")
        deliver_stream(remover, voter)
        assert fenced_for(voter, dead) == h1.name


def test_voter_gives_no_fence_until_the_remover_asks_every_host_that_it_knows() -> None:
    founders = tuple(PeerName(f"0{number}:00:00:00:00:00") for number in (1, 2, 3))
    cluster = Cluster(4, mode=SeedMode("seed", founders))
    h1, voter, dead, newcomer = cluster.hosts
    cluster.partition(newcomer)
    cluster.settle()
    cluster.heal()
    dead.is_up = False
    deliver_stream(newcomer, voter)
    request_removal(h1, "h3")
    deliver_stream(h1, voter)
    assert fenced_for(voter, dead) is None
    deliver_stream(newcomer, h1)
    deliver_stream(h1, voter)
    assert fenced_for(voter, dead) == h1.name


def test_takeover_waits_for_the_facts_of_the_dead_peer_that_a_voter_holds() -> None:
    _, h1, h2, dead = three_hosts()
    dead.allocate("last")
    deliver_stream(dead, h2)
    dead.is_up = False
    request = request_removal(h1, "h3")
    deliver_stream(h1, h2)
    deliver_stream(h2, h1)
    assert (fenced_for(h2, dead), h1.reply(request)) == (h1.name, None)
    deliver_stream(h2, h1, about=dead)
    assert h1.reply(request) == "16 IPs taken over from h3"


def test_two_hosts_that_remove_one_peer_do_not_both_succeed() -> None:
    cluster, h1, h2, dead = three_hosts()
    dead.is_up = False
    first, second = request_removal(h2, "h3"), request_removal(h1, "h3")
    cluster.settle()
    assert h1.reply(second) == "16 IPs taken over from h3"
    reply = h2.reply(first)
    assert reply is not None
    assert reply.startswith("! h1 is already removing h3")
    for host in (h1, h2):
        status = host.allocator.describe()
        assert status is not None
        assert status.conflicts == ()
    cluster.check_safety()


def test_hosts_that_remove_each_other_leave_no_takeover_or_fence_records() -> None:
    cluster = Cluster(4)
    cluster.settle()
    h1, h2, h3, dead = cluster.hosts
    dead.is_up = False
    cluster.partition(h1)
    request_removal(h1, "h2", "h4")
    cluster.heal()
    cluster.partition(h2)
    request_removal(h2, "h1", "h4")
    cluster.heal()
    cluster.settle()
    cluster.check_safety()
    assert list(h3.context.facts.all(TakeoverRecord)) == []
    assert list(h3.context.facts.all(FenceRecord)) == []


def test_takeover_is_aborted_if_the_peer_reconnects() -> None:
    cluster, h1, h2, dead = three_hosts()
    dead.is_up = False
    cluster.partition(h2)
    request = request_removal(h1, "h3")
    dead.is_up = True
    cluster.heal()
    cluster.settle()
    assert h1.reply(request) == "! h3 has come back: nothing was removed"
    assert shares(h1) == [("h1", 32), ("h2", 16), ("h3", 16)]


def test_takeover_is_aborted_if_the_peer_registers_as_a_new_node() -> None:
    cluster, h1, h2, dead = three_hosts()

    def register_node(uid: str) -> None:
        dead.is_up = True
        dead.do(lambda: dead.context.write(put(node_key(), NodeRecord("cluster", "node-3", uid, 1))))
        dead.commit()
        cluster.share(dead, h1, dead.origin)
        cluster.deliver(len(cluster.packets) - 1)
        dead.is_up = False

    register_node("old")
    cluster.partition(h2)
    request = request_removal(h1, "h3")
    register_node("new")
    h1.do(h1.allocator.facts_changed)
    assert h1.reply(request) == "! h3 has registered as a new node: nothing was removed"
    assert h1.context.marks["takeover.node-came-back"] == 1


def test_takeover_continues_if_stale_gossip_briefly_shows_the_peer_as_reachable() -> None:
    """A previously partitioned neighbour first sends stale link facts, and current ones a moment later."""
    cluster, h1, h2, dead = three_hosts()
    dead.is_up = False
    cluster.partition(h2)
    request = request_removal(h1, "h3")
    h1.commit()
    dead.is_up = True
    h1.do(h1.allocator.facts_changed)
    assert h1.reply(request) is None
    dead.is_up = False
    cluster.heal()
    cluster.settle()
    assert h1.reply(request) == "16 IPs taken over from h3"


def test_forced_takeover_does_not_complete_while_the_peer_appears_reachable() -> None:
    cluster, h1, h2, dead = three_hosts()
    dead.is_up = False
    request = request_removal(h1, "h3", force=True)
    h1.commit()
    h2.is_up = False
    dead.is_up = True
    for name in ("ipam/takeover", "ipam/takeover"):
        cluster.now_ms = h1.timers[name]
        h1.fire(name)
    h1.commit()
    assert shares(h1) == [("h1", 32), ("h2", 16), ("h3", 16)]
    assert list(h1.context.facts.all(TakeoverRecord)) == []
    reply = h1.reply(request)
    assert reply is not None
    assert reply.startswith("IPs of h3 will be taken over when h2 has answered")


def test_takeover_is_withdrawn_on_client_cancellation_or_agent_restart() -> None:
    cluster, h1, h2, dead = three_hosts()
    dead.is_up = False
    cluster.partition(h2)
    request = request_removal(h1, "h3")
    h1.commit()
    h1.cancel(request)
    assert list(h1.context.facts.all(TakeoverRecord)) == []
    request_removal(h1, "h3")
    h1.commit()
    h1.crash()
    h1.do(h1.allocator.facts_changed)
    assert list(h1.context.facts.all(TakeoverRecord)) == [], "no client is waiting for the takeover any more"


def test_concurrent_rmpeer_requests_on_one_host_are_queued() -> None:
    cluster, h1, _, dead = three_hosts()
    dead.is_up = False
    first, second, third = (request_removal(h1, "h3") for _ in range(3))
    assert h1.reply(first) is None, "the other host has to respond first"
    h1.cancel(third)
    cluster.settle()
    assert [h1.reply(request) for request in (first, second, third)] == [
        "16 IPs taken over from h3",
        "0 IPs taken over from h3",
        None,
    ]


def test_rmpeer_is_rejected_while_a_forced_takeover_is_waiting() -> None:
    cluster, h1, h2, dead = three_hosts()
    dead.is_up = h2.is_up = False
    first, second = (request_removal(h1, name, force=True) for name in ("h3", "h2"))
    cluster.settle(60_000)
    assert str(h1.reply(first)).startswith("IPs of h3 will be taken over when h2 has answered")
    assert "another removal is in progress on this host" in str(h1.reply(second))


def test_forced_takeover_reports_its_ten_minute_wait_and_survives_a_restart() -> None:
    cluster, h1, h2, dead = three_hosts()
    dead.is_up = h2.is_up = False
    reply = remove(h1, "h3", force=True, span_ms=60_000)
    assert reply is not None
    assert reply.startswith("IPs of h3 will be taken over when h2 has answered, or in 9 minutes regardless")
    assert shares(h1)[0] == ("h1", 32)
    status = h1.allocator.describe()
    assert status is not None
    assert tuple(item.text for item in status.problems) == (
        "h1 is removing h3 with --force since 1970-01-01 00:00:00; it waits for h2 (unreachable)",
    )
    h1.crash()
    cluster.settle(700_000)
    assert shares(h1)[0] == ("h1", 48), "the takeover survives a restart"
    record = h1.context.facts.get(h1.name, f"retired/{dead.name}", RetiredRecord)
    assert record is not None
    assert record.missing == (h2.name,)


def test_restarting_a_container_on_a_removed_peer_resolves_its_address_conflict() -> None:
    cluster, h1, h2, dead = three_hosts()
    cluster.partition(dead)
    dead.allocate("old")
    remove(h1, "h3")
    for index in range(40):
        h1.allocate(f"fill{index}")
    cluster.settle()
    cluster.heal()
    dead.allocate("sign of life")
    cluster.settle()
    assert conflicts_of(h2)[0].startswith("10.32.0.48 is used by fill31 on h1 and old on h3 ")
    dead.do(lambda: dead.allocator.container_gone(ContainerGone("old")))
    request = dead.allocate("old")
    cluster.settle()
    reply = dead.reply(request)
    assert reply is not None
    assert not reply.startswith(("!", "10.32.0.48/"))
    assert not any(line.startswith("10.32.0.48 ") for line in conflicts_of(h2))
    assert list(map(str, dead.allocator.held("old"))) == [reply]


def conflicts_of(host: Host) -> tuple[str, ...]:
    status = host.allocator.describe()
    assert status is not None
    return status.conflicts
