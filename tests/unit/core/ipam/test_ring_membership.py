"""Tests hosts that were launched with different IP ranges, or with different initial divisions of one range."""

from __future__ import annotations

from dataclasses import replace

from core.config import SeedMode
from core.events import ContainerGone, Leave, RemovePeers
from core.facts.keys import decided_key, home_key, peer_key
from core.facts.types import HomeRecord, PeerRecord, RingClaim, SeedAccepted, put
from core.ipam.address_range import hosts_of, universe_of
from core.protocol.messages import SpaceAsk
from core.types import PeerName, address_of, subnet_of
from crdt.store import Store
from tests.laws.ipam_cluster import Cluster, Host

OTHER = "10.40.0.0/26"
EVERYTHING = hosts_of(subnet_of("10.32.0.0/26"))


def launch(host: Host, *, universe: str | None = "10.32.0.0/26", names: tuple[PeerName, ...] = ()) -> None:
    """Relaunch a host, keeping its disk."""
    seed = SeedMode("seed", names) if names else host.config.seed
    host.config = replace(host.config, universe=universe and universe_of(universe), seed=seed)
    host.boot()


def apart(count: int = 2) -> tuple[Cluster, list[Host]]:
    """Start hosts; the last one has its own ring."""
    cluster = Cluster(count)
    last = cluster.hosts[-1]
    last.disk = Store()
    launch(last, names=(last.name,))
    cluster.settle()
    return cluster, cluster.hosts


def home(host: Host) -> HomeRecord | None:
    return host.context.facts.get(host.name, home_key(), HomeRecord)


def alarms(host: Host) -> tuple[str, ...]:
    status = host.allocator.describe()
    assert status is not None
    return status.alarms


def why(host: Host) -> str:
    status = host.allocator.describe()
    assert status is not None
    return status.pending[0].why


def fill(host: Host, count: int) -> None:
    for index in range(count):
        host.allocate(f"{host.config.nickname}-{index}")
    host.commit()


def leave(host: Host) -> int:
    request = host.cluster.new_request()
    host.do(lambda: host.allocator.leave(request, Leave()))
    return request


def test_hosts_in_one_ring_publish_the_same_membership_and_raise_no_alarm() -> None:
    cluster = Cluster(2)
    cluster.settle()
    one, two = cluster.hosts
    assert home(one) is not None
    assert home(one) == home(two)
    assert alarms(one) == ()


def test_split_ring_alarm_lists_each_side_the_differing_option_and_the_fix() -> None:
    _, (one, two, three) = apart(3)
    (alarm,) = alarms(one)
    assert alarm == (
        "IP allocation is split, because hosts were launched with different --ipalloc-init: h1, h2 have 10.32.0.0/26 "
        "divided among h1, h2, h3; h3 has 10.32.0.0/26 divided among h3. Neither side gets addresses from the other, "
        "and the same address may be in use on both. Decide which side is correct, and on every host of the other "
        "side run 'weave reset' and, once all of them are reset, 'weave launch' with the options of the correct side"
    )
    assert alarms(two) == alarms(three) == (alarm,)


def test_mismatched_ip_ranges_raise_an_alarm_before_a_ring_exists() -> None:
    cluster = Cluster(2, mode=SeedMode("consensus", count=2))
    one, two = cluster.hosts
    two.disk = Store()
    launch(two, universe=OTHER)
    cluster.settle()
    (alarm,) = alarms(one)
    assert alarm.startswith(
        "IP allocation is split, because hosts were launched with different --ipalloc-range: "
        f"h1 has 10.32.0.0/26, not divided yet; h2 has {OTHER}, not divided yet. "
    )
    assert "'weave stop', then 'weave launch' with the right one" in alarm


def test_hosts_of_another_ring_are_not_asked_for_space() -> None:
    cluster, (one, two) = apart()
    fill(one, 31)
    waits = one.allocate("more")
    claims = one.claim("static", "10.32.0.40/26")
    cluster.settle(1_000)
    assert one.reply(waits) is None
    assert why(one) == (
        "no free address in 10.32.0.0/26: 1 other owner, 1 launched with other settings since (h2); "
        "launch them with --ipalloc-range and --ipalloc-init as here"
    )
    assert one.reply(claims) == (
        "! Unable to claim: address 10.32.0.40 is owned by other peer h2 - "
        "it has since been launched with a different --ipalloc-range or --ipalloc-init"
    )
    assert two.owns() == [(address_of("10.32.0.0"), address_of("10.32.0.64"))], "it has given nothing away"


def test_hosts_of_another_ring_are_granted_nothing() -> None:
    _, (one, two) = apart()
    before = one.context.facts.version(RingClaim)
    one.do(lambda: one.allocator.received(two.name, SpaceAsk(*EVERYTHING, False)))
    assert one.context.facts.version(RingClaim) == before


def test_space_request_with_another_ring_id_gets_no_grant() -> None:
    cluster = Cluster(2)
    one, two = cluster.hosts
    before = one.context.facts.version(RingClaim)
    one.do(lambda: one.allocator.received(two.name, SpaceAsk(*EVERYTHING, False, "another")))
    assert one.context.facts.version(RingClaim) == before
    one.do(lambda: one.allocator.received(two.name, SpaceAsk(*EVERYTHING, False)))
    assert one.context.facts.version(RingClaim) != before, "who says nothing is believed to be here"


def test_an_address_in_use_in_another_ring_is_not_assigned() -> None:
    cluster, (one, two) = apart()
    fill(two, 3)
    cluster.settle()
    first = one.allocate("first")
    taken = one.claim("static", "10.32.0.2/26")
    cluster.settle()
    assert one.reply(first) == "10.32.0.4/26"
    assert one.reply(taken) == "! Unable to claim: address 10.32.0.2 is still in use on h2: free it there first"
    cluster.check_holders()


def test_duplicate_address_across_rings_is_reported_with_its_cause() -> None:
    cluster = Cluster(2)
    one, two = cluster.hosts
    two.disk = Store()
    launch(two, names=(two.name,))
    cluster.partition(two)
    one.allocate("web")
    two.allocate("db")
    cluster.heal()
    cluster.settle()
    for host in cluster:
        status = host.allocator.describe()
        assert status is not None
        assert status.conflicts == (
            "10.32.0.1 is used by web on h1 and db on h2 (they were launched with different settings): "
            "restart all but one of them",
        )


def test_reset_does_not_transfer_blocks_to_a_host_of_another_ring() -> None:
    cluster, (_, two, three) = apart(3)
    request = leave(two)
    cluster.settle()
    assert two.reply(request) == ""
    assert three.owns() == [(address_of("10.32.0.0"), address_of("10.32.0.64"))], "as before"


def test_last_host_of_a_ring_resets_without_a_successor_after_a_gossip_delay() -> None:
    cluster, (one, two) = apart()
    request = leave(two)
    cluster.exchange()
    assert two.reply(request) is None
    cluster.settle(1_000)
    assert two.reply(request) == ""
    assert home(two) is None
    assert one.context.facts.get(two.name, decided_key(two.config.universe), SeedAccepted) is None


def test_host_stays_in_its_ring_when_its_reset_times_out() -> None:
    cluster = Cluster(3)
    cluster.settle()
    last = cluster.hosts[-1]
    before = home(last)
    last.allocate("c")
    request = leave(last)
    while home(last) is not None:
        assert cluster.exchange(), "the successor confirms"
    cluster.partition(last)
    cluster.now_ms += 10_000
    last.fire("ipam/leave")
    reply = last.reply(request)
    assert reply is not None
    assert reply.startswith("! no peer has confirmed taking over this host's addresses (tried: h1): ")
    assert home(last) == before
    assert last.context.facts.get(last.name, decided_key(last.config.universe), SeedAccepted) is not None


def test_host_keeps_its_blocks_after_switching_to_another_range_and_back() -> None:
    cluster = Cluster(2)
    one, two = cluster.hosts
    fill(one, 31)
    given = one.allocate("given")
    cluster.settle()
    assert one.reply(given) is not None
    owned = two.owns()
    launch(two, universe=OTHER)
    cluster.settle()
    assert two.owns() == [(address_of("10.40.0.32"), address_of("10.40.0.64"))]
    launch(two)
    cluster.settle()
    assert two.owns() == owned
    assert alarms(one) == ()
    cluster.check_safety()


def forget(host: Host) -> None:
    """Wipe the disk, and have the new incarnation adopt the facts of the old one."""
    host.wipe()
    host.cluster.exchange()
    host.in_sync = True

    def adopt() -> None:
        assert host.allocator.adopt()
        host.context.write(put(peer_key(), PeerRecord(host.config.nickname, "0", 6783, host.incarnation - 1)))
        host.context.forget_superseded(host.name)
        host.allocator.facts_changed()

    host.do(adopt)
    host.cluster.settle()


def test_claims_survive_disk_loss_while_the_host_uses_another_range() -> None:
    cluster = Cluster(2)
    one, two = cluster.hosts
    fill(two, 31)
    cluster.settle()
    two.allocate("given")
    cluster.settle()
    owned, given = one.owns(), two.owns()
    launch(one, universe=OTHER)
    forget(one)
    assert one.owns() != owned
    launch(one)
    cluster.settle()
    assert (one.owns(), two.owns()) == (owned, given)
    launch(one, universe=None)
    forget(one)
    launch(one)
    cluster.settle()
    assert (one.owns(), two.owns()) == (owned, given)


def decided(host: Host, names: tuple[PeerName, ...]) -> None:
    host.do(lambda: host.context.write(put(decided_key(host.config.universe), SeedAccepted(0, host.name, names))))
    host.do(host.allocator.facts_changed)


def two_rings() -> tuple[Cluster, list[Host]]:
    """Start hosts in different rings: the first has its own, the next two share one, the last has none."""
    cluster = Cluster(4, mode=SeedMode("consensus", count=4))
    one, two, three, last = cluster.hosts
    last.in_sync = False
    decided(one, (one.name,))
    for host in (two, three):
        decided(host, (two.name, three.name))
    return cluster, cluster.hosts


def ring(host: Host) -> str:
    found = host.allocator.ring
    return "" if found is None else found.ring_id


def test_a_host_without_a_ring_joins_the_largest_one() -> None:
    cluster, (one, two, three, last) = two_rings()
    cluster.settle()
    assert ring(last) == "", "one neighbour must have told all it knows"
    last.in_sync = True
    last.do(last.allocator.facts_changed)
    assert ring(last) == ring(two) == ring(three) != ring(one)


def test_host_rejoins_its_ring_after_disk_loss_but_the_largest_after_a_reset() -> None:
    cluster, (one, two, *_) = two_rings()
    cluster.settle()
    former = ring(one)
    forget(one)
    assert ring(one) == former
    request = leave(one)
    cluster.settle()
    assert one.reply(request) == ""
    forget(one)
    assert ring(one) == ring(two) != former
    assert alarms(one) == alarms(two) == ()


def test_seed_list_takes_precedence_over_a_previous_incarnations_decision() -> None:
    cluster, (one, two) = apart()
    names = (one.name, two.name)
    two.config = replace(two.config, seed=SeedMode("seed", names))
    forget(two)
    assert ring(one) == ring(two)
    cluster.check_holders()


def test_host_with_ipam_disabled_raises_no_split_alarm_and_is_not_asked_for_space() -> None:
    cluster = Cluster(2)
    one, two = cluster.hosts
    cluster.settle()
    launch(two, universe=None)
    cluster.settle()
    assert alarms(one) == ()
    fill(one, 31)
    one.allocate("more")
    cluster.settle(1_000)
    assert why(one).startswith(
        "no free address in 10.32.0.0/26: 1 other owner, 1 launched with other settings since (h2)"
    )


def test_removing_the_peer_of_another_ring_clears_the_split_alarm() -> None:
    cluster, (one, _, three) = apart(3)
    three.is_up = False
    request = cluster.new_request()
    one.do(lambda: one.allocator.remove_peers(request, RemovePeers(("h3",), False)))
    cluster.settle()
    assert one.reply(request) == "16 IPs taken over from h3"
    assert alarms(one) == ()


def test_seed_decision_for_another_ip_range_is_ignored() -> None:
    """A network with another range is connected before ours has a ring."""
    cluster = Cluster(2, mode=SeedMode("consensus", count=1))
    stranger, host = cluster.hosts
    launch(stranger, universe=OTHER, names=(stranger.name,))
    cluster.settle()
    request = host.allocate("c")
    cluster.settle()
    assert host.reply(request) == "10.32.0.1/26"


def test_host_rejoins_its_consensus_ring_when_its_old_range_is_restored() -> None:
    cluster = Cluster(2, mode=SeedMode("consensus", count=2))
    one = cluster.hosts[0]
    first = one.allocate("c")
    cluster.settle()
    ring = one.context.facts.get(one.name, home_key(), HomeRecord)
    assert one.reply(first) is not None
    before = one.config
    launch(one, universe=OTHER)
    cluster.settle()
    one.config = before
    one.boot()
    cluster.settle()
    assert one.context.facts.get(one.name, home_key(), HomeRecord) == ring


def test_an_address_that_a_host_brought_from_another_ring_is_not_assigned_again() -> None:
    """The host rejoins our ring with a container whose address came from a smaller range inside ours."""
    cluster = Cluster(2)
    one, two = cluster.hosts
    names = (one.name, two.name)
    launch(two, universe="10.32.0.0/28", names=(two.name,))
    cluster.settle()
    kept = two.allocate("kept")
    cluster.settle()
    assert two.reply(kept) == "10.32.0.1/28"
    launch(two, names=names)
    cluster.settle()
    assert home(one) == home(two)
    request = one.allocate("c")
    cluster.settle()
    assert one.reply(request) == "10.32.0.2/26"


def test_container_restarted_during_a_ring_change_gets_a_locally_owned_address() -> None:
    cluster = Cluster(2)
    one, two = cluster.hosts
    request = one.allocate("web")
    cluster.settle()
    assert one.reply(request) == "10.32.0.1/26"
    for host in (one, two):
        launch(host, universe="10.32.0.0/26,fd00::/122", names=(two.name,))
    one.in_sync = False
    one.do(lambda: one.allocator.container_gone(ContainerGone("web")))
    request = one.allocate("web")
    assert one.reply(request) is None
    one.in_sync = True
    one.do(one.allocator.facts_changed)
    cluster.settle()
    assert one.reply(request) == "10.32.0.32/26 fd00::20/122"
    cluster.check_safety()
