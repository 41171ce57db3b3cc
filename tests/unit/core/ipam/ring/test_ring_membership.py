"""Tests hosts that were launched with different IP ranges, or with different initial divisions of one range."""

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


def split_cluster(count: int = 2) -> tuple[Cluster, list[Host]]:
    """Start hosts; the last one has its own ring."""
    cluster = Cluster(count)
    last = cluster.hosts[-1]
    last.disk = Store()
    launch(last, names=(last.name,))
    cluster.settle()
    return cluster, cluster.hosts


def home_record(host: Host) -> HomeRecord | None:
    return host.context.facts.get(host.name, home_key(), HomeRecord)


def alarms(host: Host) -> tuple[str, ...]:
    status = host.allocator.describe()
    assert status is not None
    return tuple(item.text for item in status.problems if item.kind != "address-conflict")


def pending_reason(host: Host) -> str:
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
    h1, h2 = cluster.hosts
    assert home_record(h1) is not None
    assert home_record(h1) == home_record(h2)
    assert alarms(h1) == ()


def test_split_ring_alarm_lists_each_side_the_differing_option_and_the_fix() -> None:
    _, (h1, h2, h3) = split_cluster(3)
    (alarm,) = alarms(h1)
    assert alarm == (
        "IP allocation is split, because hosts were launched with different --ipalloc-init: h1, h2 have 10.32.0.0/26 "
        "divided among h1, h2, h3; h3 has 10.32.0.0/26 divided among h3. Neither side gets addresses from the other, "
        "and the same address may be in use on both. Decide which side is correct, and on every host of the other "
        "side run 'weave reset' and, once all of them are reset, 'weave launch' with the options of the correct side"
    )
    assert alarms(h2) == alarms(h3) == (alarm,)


def test_mismatched_ip_ranges_raise_an_alarm_before_a_ring_exists() -> None:
    cluster = Cluster(2, mode=SeedMode("consensus", count=2))
    h1, h2 = cluster.hosts
    h2.disk = Store()
    launch(h2, universe=OTHER)
    cluster.settle()
    (alarm,) = alarms(h1)
    assert alarm.startswith(
        "IP allocation is split, because hosts were launched with different --ipalloc-range: "
        f"h1 has 10.32.0.0/26, not divided yet; h2 has {OTHER}, not divided yet. "
    )
    assert "'weave set --ipalloc-range' with the right one" in alarm


def test_hosts_of_another_ring_are_not_asked_for_space() -> None:
    cluster, (h1, h2) = split_cluster()
    fill(h1, 31)
    allocation = h1.allocate("more")
    claim = h1.claim("static", "10.32.0.40/26")
    cluster.settle(1_000)
    assert h1.reply(allocation) is None
    assert pending_reason(h1) == (
        "no free address in 10.32.0.0/26: 1 other owner, 1 launched with other settings since (h2); "
        "use 'weave set' to give them the --ipalloc-range and --ipalloc-init of this host"
    )
    assert h1.reply(claim) == (
        "! Unable to claim: address 10.32.0.40 is owned by other peer h2 - "
        "it has since been launched with a different --ipalloc-range or --ipalloc-init"
    )
    assert h2.owned_blocks() == [(address_of("10.32.0.0"), address_of("10.32.0.64"))], "the host has granted nothing"


def test_hosts_of_another_ring_are_granted_nothing() -> None:
    _, (h1, h2) = split_cluster()
    before = h1.context.facts.version(RingClaim)
    h1.do(lambda: h1.allocator.received(h2.name, SpaceAsk(*EVERYTHING, False)))
    assert h1.context.facts.version(RingClaim) == before


def test_space_request_with_another_ring_id_gets_no_grant() -> None:
    cluster = Cluster(2)
    h1, h2 = cluster.hosts
    before = h1.context.facts.version(RingClaim)
    h1.do(lambda: h1.allocator.received(h2.name, SpaceAsk(*EVERYTHING, False, "another")))
    assert h1.context.facts.version(RingClaim) == before
    h1.do(lambda: h1.allocator.received(h2.name, SpaceAsk(*EVERYTHING, False)))
    assert h1.context.facts.version(RingClaim) != before, "a request without a ring ID is assumed to be from this ring"


def test_an_address_in_use_in_another_ring_is_not_assigned() -> None:
    cluster, (h1, h2) = split_cluster()
    fill(h2, 3)
    cluster.settle()
    first = h1.allocate("first")
    claim = h1.claim("static", "10.32.0.2/26")
    cluster.settle()
    assert h1.reply(first) == "10.32.0.4/26"
    assert h1.reply(claim) == "! Unable to claim: address 10.32.0.2 is still in use on h2: free it there first"
    cluster.check_holders()


def test_duplicate_address_across_rings_is_reported_with_its_cause() -> None:
    cluster = Cluster(2)
    h1, h2 = cluster.hosts
    h2.disk = Store()
    launch(h2, names=(h2.name,))
    cluster.partition(h2)
    h1.allocate("web")
    h2.allocate("db")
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
    cluster, (_, h2, h3) = split_cluster(3)
    request = leave(h2)
    cluster.settle()
    assert h2.reply(request) == ""
    assert h3.owned_blocks() == [(address_of("10.32.0.0"), address_of("10.32.0.64"))], (
        "the host of the other ring owns the same blocks as before"
    )


def test_last_host_of_a_ring_resets_without_a_successor() -> None:
    cluster, (h1, h2) = split_cluster()
    request = leave(h2)
    cluster.exchange()
    assert h2.reply(request) == ""
    assert home_record(h2) is None
    assert h1.context.facts.get(h2.name, decided_key(h2.config.universe), SeedAccepted) is None


def test_host_stays_in_its_ring_when_its_reset_times_out() -> None:
    cluster = Cluster(3)
    cluster.settle()
    last = cluster.hosts[-1]
    before = home_record(last)
    last.allocate("c")
    request = leave(last)
    while home_record(last) is not None:
        assert cluster.exchange(), "the successor confirms"
    cluster.partition(last)
    cluster.now_ms += 10_000
    last.fire("ipam/leave")
    reply = last.reply(request)
    assert reply is not None
    assert reply.startswith("! no peer has confirmed taking over this host's addresses (tried: h1): ")
    assert home_record(last) == before
    assert last.context.facts.get(last.name, decided_key(last.config.universe), SeedAccepted) is not None


def test_host_keeps_its_blocks_after_switching_to_another_range_and_back() -> None:
    cluster = Cluster(2)
    h1, h2 = cluster.hosts
    fill(h1, 31)
    request = h1.allocate("given")
    cluster.settle()
    assert h1.reply(request) is not None
    owned = h2.owned_blocks()
    launch(h2, universe=OTHER)
    cluster.settle()
    assert h2.owned_blocks() == [(address_of("10.40.0.32"), address_of("10.40.0.64"))]
    launch(h2)
    cluster.settle()
    assert h2.owned_blocks() == owned
    assert alarms(h1) == ()
    cluster.check_safety()


def lose_disk(host: Host) -> None:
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
    h1, h2 = cluster.hosts
    fill(h2, 31)
    cluster.settle()
    h2.allocate("given")
    cluster.settle()
    owned, owned_by_two = h1.owned_blocks(), h2.owned_blocks()
    launch(h1, universe=OTHER)
    lose_disk(h1)
    assert h1.owned_blocks() != owned
    launch(h1)
    cluster.settle()
    assert (h1.owned_blocks(), h2.owned_blocks()) == (owned, owned_by_two)
    launch(h1, universe=None)
    lose_disk(h1)
    launch(h1)
    cluster.settle()
    assert (h1.owned_blocks(), h2.owned_blocks()) == (owned, owned_by_two)


def record_decision(host: Host, names: tuple[PeerName, ...]) -> None:
    host.do(lambda: host.context.write(put(decided_key(host.config.universe), SeedAccepted(0, host.name, names))))
    host.do(host.allocator.facts_changed)


def two_rings() -> tuple[Cluster, list[Host]]:
    """Start hosts in different rings: the first has its own, the next two share one, the last has none."""
    cluster = Cluster(4, mode=SeedMode("consensus", count=4))
    h1, h2, h3, last = cluster.hosts
    last.in_sync = False
    record_decision(h1, (h1.name,))
    for host in (h2, h3):
        record_decision(host, (h2.name, h3.name))
    return cluster, cluster.hosts


def ring(host: Host) -> str:
    current = host.allocator.ring
    return "" if current is None else current.ring_id


def test_a_host_without_a_ring_joins_the_largest_one() -> None:
    cluster, (h1, h2, h3, last) = two_rings()
    cluster.settle()
    assert ring(last) == "", "the host must first sync with a neighbour"
    last.in_sync = True
    last.do(last.allocator.facts_changed)
    assert ring(last) == ring(h2) == ring(h3) != ring(h1)


def test_host_rejoins_its_ring_after_disk_loss_but_the_largest_after_a_reset() -> None:
    cluster, (h1, h2, *_) = two_rings()
    cluster.settle()
    former = ring(h1)
    lose_disk(h1)
    assert ring(h1) == former
    request = leave(h1)
    cluster.settle()
    assert h1.reply(request) == ""
    lose_disk(h1)
    assert ring(h1) == ring(h2) != former
    assert alarms(h1) == alarms(h2) == ()


def test_seed_list_takes_precedence_over_a_previous_incarnations_decision() -> None:
    cluster, (h1, h2) = split_cluster()
    names = (h1.name, h2.name)
    h2.config = replace(h2.config, seed=SeedMode("seed", names))
    lose_disk(h2)
    assert ring(h1) == ring(h2)
    cluster.check_holders()


def test_host_with_ipam_disabled_raises_no_split_alarm_and_is_not_asked_for_space() -> None:
    cluster = Cluster(2)
    h1, h2 = cluster.hosts
    cluster.settle()
    launch(h2, universe=None)
    cluster.settle()
    assert alarms(h1) == ()
    fill(h1, 31)
    h1.allocate("more")
    cluster.settle(1_000)
    assert pending_reason(h1).startswith(
        "no free address in 10.32.0.0/26: 1 other owner, 1 launched with other settings since (h2)"
    )


def test_removing_the_peer_of_another_ring_clears_the_split_alarm() -> None:
    cluster, (h1, _, h3) = split_cluster(3)
    h3.is_up = False
    request = cluster.new_request()
    h1.do(lambda: h1.allocator.remove_peers(request, RemovePeers(("h3",), False)))
    cluster.settle()
    assert h1.reply(request) == "16 IPs taken over from h3"
    assert alarms(h1) == ()


def test_seed_decision_for_another_ip_range_is_ignored() -> None:
    """A network with another range is connected before ours has a ring."""
    cluster = Cluster(2, mode=SeedMode("consensus", count=1))
    foreign_host, host = cluster.hosts
    launch(foreign_host, universe=OTHER, names=(foreign_host.name,))
    cluster.settle()
    request = host.allocate("c")
    cluster.settle()
    assert host.reply(request) == "10.32.0.1/26"


def test_host_rejoins_its_consensus_ring_when_its_old_range_is_restored() -> None:
    cluster = Cluster(2, mode=SeedMode("consensus", count=2))
    h1 = cluster.hosts[0]
    first = h1.allocate("c")
    cluster.settle()
    ring = h1.context.facts.get(h1.name, home_key(), HomeRecord)
    assert h1.reply(first) is not None
    before = h1.config
    launch(h1, universe=OTHER)
    cluster.settle()
    h1.config = before
    h1.boot()
    cluster.settle()
    assert h1.context.facts.get(h1.name, home_key(), HomeRecord) == ring


def test_an_address_that_a_host_brought_from_another_ring_is_not_assigned_again() -> None:
    """The host rejoins our ring with a container whose address came from a smaller range inside ours."""
    cluster = Cluster(2)
    h1, h2 = cluster.hosts
    names = (h1.name, h2.name)
    launch(h2, universe="10.32.0.0/28", names=(h2.name,))
    cluster.settle()
    old_request = h2.allocate("kept")
    cluster.settle()
    assert h2.reply(old_request) == "10.32.0.1/28"
    launch(h2, names=names)
    cluster.settle()
    assert home_record(h1) == home_record(h2)
    requests = h1.allocate("c", "10.32.0.0/28"), h1.allocate("d")
    cluster.settle()
    assert list(map(h1.reply, requests)) == ["10.32.0.2/28", "10.32.0.16/26"]


def test_container_restarted_during_a_ring_change_gets_a_locally_owned_address() -> None:
    cluster = Cluster(2)
    h1, h2 = cluster.hosts
    request = h1.allocate("web")
    cluster.settle()
    assert h1.reply(request) == "10.32.0.1/26"
    for host in (h1, h2):
        launch(host, universe="10.32.0.0/26,fd00::/122", names=(h2.name,))
    h1.in_sync = False
    h1.do(lambda: h1.allocator.container_gone(ContainerGone("web")))
    request = h1.allocate("web")
    assert h1.reply(request) is None
    h1.in_sync = True
    h1.do(h1.allocator.facts_changed)
    cluster.settle()
    assert h1.reply(request) == "10.32.0.32/26 fd00::20/122"
    cluster.check_safety()
