"""Tests taking over the address blocks of dead peers (`weave rmpeer`)."""

from __future__ import annotations

from core.events import ContainerGone, RemovePeers
from core.facts.keys import node_key
from core.facts.types import FenceRecord, NodeRecord, RetiredRecord, TakeoverRecord, put
from core.ipam.address_range import hosts_of
from core.protocol.messages import SpaceAsk
from core.types import address_of, subnet_of
from tests.laws.ipam_cluster import Cluster, Host


def ask_to_remove(host: Host, *names: str, force: bool = False) -> int:
    request = host.cluster.new_request()
    host.do(lambda: host.allocator.remove_peers(request, RemovePeers(names, force)))
    return request


def remove(host: Host, *names: str, force: bool = False, span_ms: int = 60_000) -> str | None:
    request = ask_to_remove(host, *names, force=force)
    host.cluster.settle(span_ms)
    return host.reply(request)


def shares(host: Host) -> list[tuple[str, int]]:
    status = host.allocator.describe()
    assert status is not None
    return [(owner.nickname, owner.addresses) for owner in status.owners]


def three() -> tuple[Cluster, Host, Host, Host]:
    cluster = Cluster(3)
    cluster.settle()
    return (cluster, *cluster.hosts)


def test_the_ranges_of_a_dead_peer_are_taken_over_and_all_hosts_agree() -> None:
    cluster, one, two, dead = three()
    dead.is_up = False
    assert remove(one, "h3") == "16 IPs taken over from h3"
    cluster.settle()
    assert shares(one) == [("h1", 48), ("h2", 16)]
    assert shares(two) == [("h2", 16), ("h1", 48)]
    assert one.context.facts.get(one.name, f"retired/{dead.name}", RetiredRecord) == RetiredRecord(1, 3, 0, ())


def test_several_peers_are_removed_at_once_by_name_or_nickname() -> None:
    cluster, one, two, dead = three()
    two.is_up = dead.is_up = False
    assert remove(one, two.name, "h3") == f"16 IPs taken over from {two.name}\n16 IPs taken over from h3"
    assert shares(one) == [("h1", 64)]
    assert cluster.now_ms > 0


def test_rmpeer_rejects_this_host_and_connected_or_unknown_peers() -> None:
    _, one, two, dead = three()
    dead.is_up = False
    for name, why in (
        ("h1", "! h1 is this host: "),
        ("h2", "! h2 is connected, or was a minute ago: "),
        ("nobody", "! unknown peer nobody: "),
    ):
        reply = remove(one, "h3", name)
        assert reply is not None
        assert reply.startswith(why)
    assert shares(one) == [("h1", 32), ("h2", 16), ("h3", 16)]
    assert two.is_up


def test_returning_removed_peer_loses_its_blocks_but_its_leases_are_not_reused() -> None:
    cluster, one, _, dead = three()
    dead.allocate("old")
    cluster.settle()
    assert dead.holds() == {address_of("10.32.0.48"): "old"}
    cluster.partition(dead)
    remove(one, "h3")
    dead.allocate("sign of life")
    cluster.heal()
    cluster.settle()
    assert dead.owns() == []
    request = one.claim("new", "10.32.0.48/26")
    cluster.settle()
    assert one.reply(request) == "! Unable to claim: address 10.32.0.48 is still in use on h3: free it there first"
    status = dead.allocator.describe()
    assert status is not None
    assert status.stranded == (
        ("10.32.0.48", "old", one.name),
        ("10.32.0.49", "sign of life", one.name),
    )
    for index in range(33):
        one.allocate(f"fill{index}")
    one.commit()
    assert address_of("10.32.0.48") not in one.holds()
    again = dead.allocate("next")
    cluster.settle()
    reply = dead.reply(again)
    assert reply is not None
    cluster.check_safety()


def test_addresses_of_removed_peers_can_be_assigned_again() -> None:
    cluster, one, _, dead = three()
    dead.allocate("old")
    cluster.settle()
    dead.is_up = False
    remove(one, "h3")
    cluster.settle()
    request = one.claim("new", "10.32.0.48/26")
    cluster.settle()
    assert one.reply(request) == ""


def test_rmpeer_fails_unless_all_other_hosts_respond() -> None:
    cluster, one, two, dead = three()
    dead.is_up = False
    cluster.partition(two)
    reply = remove(one, "h3")
    assert reply is not None
    assert reply.startswith("! h3 cannot be removed safely: h2 may have received addresses from it and did not")
    assert "'weave rmpeer h3 h2'" in reply
    cluster.heal()
    cluster.settle()
    assert shares(one) == [("h1", 32), ("h2", 16), ("h3", 16)]
    assert list(two.context.facts.of(two.name, FenceRecord)) == [], "what was withdrawn binds nobody"


def test_the_last_grant_of_a_dead_peer_stays_with_its_receiver() -> None:
    cluster, one, two, dead = three()
    for index in range(16):
        two.allocate(f"c{index}")
    cluster.settle()
    cluster.partition(one)
    late = two.allocate("late")
    cluster.exchange()
    cluster.exchange()
    cluster.exchange()
    assert two.reply(late) == "10.32.0.55/26", "from the dead, and h1 knows nothing of it"
    dead.is_up = False
    cluster.heal()
    assert remove(one, "h3") == "7 IPs taken over from h3"
    assert two.reply(two.allocate("more")) is None
    cluster.settle()
    cluster.check_safety()


def test_grant_arriving_after_the_fence_cannot_be_used_by_its_receiver() -> None:
    cluster, one, two, dead = three()
    for index in range(16):
        two.allocate(f"c{index}")
    cluster.settle()
    cluster.partition(dead)
    ask_to_remove(one, "h3")
    one.commit()
    cluster.share(one, two, one.origin)
    cluster.deliver(0)
    two.commit()
    assert two.context.facts.get(two.name, f"fence/{dead.name}", FenceRecord) is not None
    cluster.heal()
    late = two.allocate("late")
    dead.do(lambda: dead.allocator.received(two.name, SpaceAsk(*hosts_of(subnet_of("10.32.0.0/26")), False)))
    dead.commit()
    cluster.share(dead, two, dead.origin)
    while cluster.packets:
        cluster.deliver(0)
    two.commit()
    assert two.reply(late) is None
    assert all(hi <= address_of("10.32.0.48") for _, hi in two.owns() if hi > address_of("10.32.0.40"))
    cluster.check_safety()


def test_two_hosts_that_remove_one_peer_do_not_both_succeed() -> None:
    cluster, one, two, dead = three()
    dead.is_up = False
    first, second = ask_to_remove(two, "h3"), ask_to_remove(one, "h3")
    cluster.settle()
    assert one.reply(second) == "16 IPs taken over from h3"
    reply = two.reply(first)
    assert reply is not None
    assert reply.startswith("! h1 is already removing h3")
    for host in (one, two):
        status = host.allocator.describe()
        assert status is not None
        assert status.conflicts == ()
    cluster.check_safety()


def test_hosts_that_remove_each_other_leave_no_takeover_or_fence_records() -> None:
    cluster = Cluster(4)
    cluster.settle()
    one, two, three_, dead = cluster.hosts
    dead.is_up = False
    cluster.partition(one)
    ask_to_remove(one, "h2", "h4")
    cluster.heal()
    cluster.partition(two)
    ask_to_remove(two, "h1", "h4")
    cluster.heal()
    cluster.settle()
    cluster.check_safety()
    assert list(three_.context.facts.all(TakeoverRecord)) == []
    assert list(three_.context.facts.all(FenceRecord)) == []


def test_takeover_is_aborted_if_the_peer_reconnects() -> None:
    cluster, one, two, dead = three()
    dead.is_up = False
    cluster.partition(two)
    request = ask_to_remove(one, "h3")
    dead.is_up = True
    cluster.heal()
    cluster.settle()
    assert one.reply(request) == "! h3 has come back: nothing was removed"
    assert shares(one) == [("h1", 32), ("h2", 16), ("h3", 16)]


def test_takeover_is_aborted_if_the_peer_registers_as_a_new_node() -> None:
    cluster, one, two, dead = three()

    def registers(uid: str) -> None:
        dead.is_up = True
        dead.do(lambda: dead.context.write(put(node_key(), NodeRecord("cluster", "node-3", uid, 1))))
        dead.commit()
        cluster.share(dead, one, dead.origin)
        cluster.deliver(len(cluster.packets) - 1)
        dead.is_up = False

    registers("old")
    cluster.partition(two)
    request = ask_to_remove(one, "h3")
    registers("new")
    one.do(one.allocator.facts_changed)
    assert one.reply(request) == "! h3 has registered as a new node: nothing was removed"
    assert one.context.marks["takeover.node-came-back"] == 1


def test_takeover_continues_if_stale_gossip_briefly_shows_the_peer_as_reachable() -> None:
    """A previously partitioned neighbour first sends stale link facts, and current ones a moment later."""
    cluster, one, two, dead = three()
    dead.is_up = False
    cluster.partition(two)
    request = ask_to_remove(one, "h3")
    one.commit()
    dead.is_up = True
    one.do(one.allocator.facts_changed)
    assert one.reply(request) is None
    dead.is_up = False
    cluster.heal()
    cluster.settle()
    assert one.reply(request) == "16 IPs taken over from h3"


def test_forced_takeover_does_not_complete_while_the_peer_appears_reachable() -> None:
    cluster, one, two, dead = three()
    dead.is_up = False
    request = ask_to_remove(one, "h3", force=True)
    one.commit()
    two.is_up = False
    dead.is_up = True
    for name in ("ipam/takeover", "ipam/takeover"):
        cluster.now_ms = one.timers[name]
        one.fire(name)
    one.commit()
    assert shares(one) == [("h1", 32), ("h2", 16), ("h3", 16)]
    assert list(one.context.facts.all(TakeoverRecord)) == []
    reply = one.reply(request)
    assert reply is not None
    assert reply.startswith("IPs of h3 will be taken over when h2 has answered")


def test_takeover_is_withdrawn_on_client_cancellation_or_agent_restart() -> None:
    cluster, one, two, dead = three()
    dead.is_up = False
    cluster.partition(two)
    request = ask_to_remove(one, "h3")
    one.commit()
    one.cancel(request)
    assert list(one.context.facts.all(TakeoverRecord)) == []
    ask_to_remove(one, "h3")
    one.commit()
    one.crash()
    one.do(one.allocator.facts_changed)
    assert list(one.context.facts.all(TakeoverRecord)) == [], "nobody waits for it any more"


def test_concurrent_rmpeer_requests_on_one_host_are_queued() -> None:
    cluster, one, _, dead = three()
    dead.is_up = False
    first, second, third = (ask_to_remove(one, "h3") for _ in range(3))
    assert one.reply(first) is None, "the other host has to answer"
    one.cancel(third)
    cluster.settle()
    assert [one.reply(request) for request in (first, second, third)] == [
        "16 IPs taken over from h3",
        "0 IPs taken over from h3",
        None,
    ]


def test_rmpeer_is_rejected_while_a_forced_takeover_is_waiting() -> None:
    cluster, one, two, dead = three()
    dead.is_up = two.is_up = False
    first, second = (ask_to_remove(one, name, force=True) for name in ("h3", "h2"))
    cluster.settle(60_000)
    assert str(one.reply(first)).startswith("IPs of h3 will be taken over when h2 has answered")
    assert "another removal is in progress on this host" in str(one.reply(second))


def test_forced_takeover_reports_its_ten_minute_wait_and_survives_a_restart() -> None:
    cluster, one, two, dead = three()
    dead.is_up = two.is_up = False
    reply = remove(one, "h3", force=True, span_ms=60_000)
    assert reply is not None
    assert reply.startswith("IPs of h3 will be taken over when h2 has answered, or in 9 minutes regardless")
    assert shares(one)[0] == ("h1", 32)
    status = one.allocator.describe()
    assert status is not None
    assert status.alarms == ("h1 is removing h3 with --force since 1970-01-01 00:00:00; it waits for h2 (unreachable)",)
    one.crash()
    cluster.settle(700_000)
    assert shares(one)[0] == ("h1", 48), "it survives a restart"
    record = one.context.facts.get(one.name, f"retired/{dead.name}", RetiredRecord)
    assert record is not None
    assert record.missing == (two.name,)


def test_all_hosts_report_a_returned_removed_peer_and_its_address_conflicts() -> None:
    cluster, one, _, dead = three()
    dead.allocate("old")
    cluster.settle()
    cluster.partition(dead)
    remove(one, "h3")
    request = dead.allocate("blind")
    dead.commit()
    assert dead.reply(request) == "10.32.0.49/26"
    for index in range(32):
        one.allocate(f"fill{index}")
    cluster.settle()
    cluster.heal()
    cluster.settle()
    for host in cluster.hosts:
        status = host.allocator.describe()
        assert status is not None
        assert status.conflicts == (
            "10.32.0.48 is used by fill31 on h1 and old on h3 (h1 removed h3 on 1970-01-01 00:00:00): "
            "restart all but one of them",
        ), host.name
        who = "another host now owns this host's ranges" if host is dead else "and it has come back"
        (alarm,) = status.alarms
        assert who in alarm
        assert alarm.endswith("its containers still use 2 addresses that other hosts now own, until they exit")


def test_restarting_a_container_on_a_removed_peer_resolves_its_address_conflict() -> None:
    cluster, one, two, dead = three()
    dead.allocate("old")
    cluster.settle()
    cluster.partition(dead)
    remove(one, "h3")
    for index in range(40):
        one.allocate(f"fill{index}")
    cluster.settle()
    cluster.heal()
    dead.allocate("sign of life")
    cluster.settle()
    assert conflicts_of(two)[0].startswith("10.32.0.48 is used by fill31 on h1 and old on h3 ")
    dead.do(lambda: dead.allocator.container_gone(ContainerGone("old")))
    request = dead.allocate("old")
    cluster.settle()
    reply = dead.reply(request)
    assert reply is not None
    assert not reply.startswith(("!", "10.32.0.48/"))
    assert not any(line.startswith("10.32.0.48 ") for line in conflicts_of(two))
    assert list(map(str, dead.allocator.held("old"))) == [reply]


def conflicts_of(host: Host) -> tuple[str, ...]:
    status = host.allocator.describe()
    assert status is not None
    return status.conflicts


def test_takeover_alarm_clears_once_the_returned_peer_is_no_longer_affected() -> None:
    cluster, one, _, dead = three()
    dead.allocate("old")
    cluster.settle()
    cluster.partition(dead)
    remove(one, "h3")
    dead.allocate("sign of life")
    cluster.heal()
    cluster.settle()
    assert [len(alarms_of(host)) for host in cluster] == [1, 1, 1]
    dead.free("old")
    dead.free("sign of life")
    cluster.settle()
    (alarm,) = alarms_of(dead)
    assert alarm.endswith("another host now owns this host's ranges; it will request new ranges when it needs them")
    assert [alarms_of(host) for host in cluster.hosts[:2]] == [(), ()]
    dead.allocate("new")
    cluster.settle()
    assert alarms_of(dead) == ()


def alarms_of(host: Host) -> tuple[str, ...]:
    status = host.allocator.describe()
    assert status is not None
    return status.alarms
