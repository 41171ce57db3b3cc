"""Tests the ring that hosts form when they join, the block that each then gets, and how unused rings merge."""

from dataclasses import replace

import pytest

from core.facts.types import TentativeRecord
from core.ipam.allocation.first_ring import FirstRing
from core.ipam.ring.bootstrap import JOIN_MS
from core.ipam.ring.first_block import OWNERS_MAX
from sim.actions import (
    AllocateAddresses,
    Attach,
    ConnectTo,
    CutPower,
    Delay,
    Heal,
    HostIndex,
    Reinstall,
    ReleaseAddresses,
    RemovePeers,
    ResetHost,
    Split,
    Start,
    StartPluginContainer,
    Wipe,
)
from sim.generate_addresses import ADDRESSES, History, history_of
from sim.run import run_seed
from sim.scenario import HostSpec
from sim.world.names import peer_name
from tests.sim.turnover import Network

H0, H1, H2, H3 = map(HostIndex, range(4))
PURGE_MS, PURGED_S = 8_000, 90


def star(count: int, **joiner: object) -> tuple[HostSpec, ...]:
    return HostSpec("h0"), *(replace(HostSpec(f"h{n}", (H0,)), **joiner) for n in range(1, count))  # type: ignore[arg-type]


def two_pairs(**settings: object) -> Network:
    hosts = (*star(2), HostSpec("h2"), HostSpec("h3", (H2,)))
    hosts = tuple(replace(host, plugin="kernels" in settings) for host in hosts)
    return Network("p", hosts=hosts, **{"allow": ("two-rings",), **settings})  # type: ignore[arg-type]


def rings(network: Network) -> list[tuple[str, ...]]:
    replicas = (network.replica(host.index) for host in network.run.simulation.up())
    return list(dict.fromkeys(it.allocator.bootstrap.names for it in replicas if it.allocator.bootstrap))


@pytest.mark.parametrize("history", History, ids=lambda history: history.name)
def test_generated_histories_violate_no_invariant(history: History) -> None:
    seeds = [seed for seed in range(100) if history_of(seed) is history][:3]
    assert [run_seed(seed, profile=ADDRESSES).violation for seed in seeds] == ["", "", ""]


def test_each_host_starts_its_first_container_alone() -> None:
    network = Network("p", hosts=star(3))
    network.do(Split((H0,)), Split((H1,)), *(AllocateAddresses(host, ("web",)) for host in (H0, H1, H2)))
    first, *others = (network.address(host, "web") for host in (H0, H1, H2))
    assert (first, sorted(others)) == ("10.32.0.1", ["10.39.255.0", "10.40.0.0"])


def chain() -> Network:
    """Return a first host, and two hosts that are not running yet and each dial the one before."""
    later = (HostSpec(f"h{n}", (HostIndex(n - 1),), starts=False) for n in (1, 2))
    return Network("p", hosts=(HostSpec("h0"), *later))


@pytest.mark.parametrize("requester", [H1, H2])
def test_hosts_form_no_ring_of_their_own_while_one_is_connecting_to_its_target(requester: HostIndex) -> None:
    network = chain()
    network.do(AllocateAddresses(H0, ("db",)), Delay(H0, H1, 40_000, 0, 0))
    network.do(Start(H1), Start(H2), AllocateAddresses(requester, ("web",)), then_s=1)
    assert rings(network) == [(peer_name(H0),)]
    assert network.address(requester, "web")


@pytest.mark.parametrize("requester", [H1, H2])
def test_target_that_does_not_respond_delays_the_vote_only_briefly(requester: HostIndex) -> None:
    network = chain()
    network.do(Split((H0,)), Start(H1), Start(H2), AllocateAddresses(requester, ("web",)), then_s=JOIN_MS / 1000 + 1)
    assert network.address(requester, "web")


def test_single_host_forms_no_ring_and_hosts_with_overlapping_quorums_wait_for_a_request() -> None:
    assert Network("p").shows(H0, "state") == ("idle",)
    hosts = tuple(HostSpec(f"h{n}", tuple(it for it in (H0, H1, H2) if it != n)) for n in range(3))
    assert Network("p", hosts=hosts).shows(H0, "state") == ("idle",)


@pytest.mark.parametrize("first", [HostSpec("h0", ring="observer"), HostSpec("h0", ring="consensus")], ids=str)
def test_joining_a_host_with_ipalloc_init_starts_no_vote(first: HostSpec) -> None:
    assert Network("p", hosts=(first, *star(3)[1:])).shows(H1, "state") == ("idle",)


@pytest.mark.parametrize("joiner", [{"ring": "observer"}, {"ephemeral_ms": 300_000}], ids=str)
def test_observers_and_ephemeral_hosts_take_no_block(joiner: dict[str, object]) -> None:
    network = Network("p", hosts=star(2, **joiner))
    network.do(AllocateAddresses(H0, ("web",)), then_s=20)
    assert list(network.owners()) == ["h0"]


@pytest.mark.parametrize(("universe", "owned"), [("10.32.0.0/24", 4), ("10.32.0.0/25", None)])
def test_small_range_spares_only_a_small_block_or_none(universe: str, owned: int | None) -> None:
    assert Network("pp", universe).owners().get("h1") == owned


def test_further_hosts_take_no_block() -> None:
    network = Network("p", hosts=star(OWNERS_MAX + 1, starts=False))
    for index in range(1, OWNERS_MAX + 1):
        network.do(Start(HostIndex(index)), then_s=1)
    assert len(network.owners()) == OWNERS_MAX


def test_ring_that_was_used_stays_binding() -> None:
    network = Network("pp")
    assert network.replica(H0).facts.writer_count(TentativeRecord) == 2
    network.do(AllocateAddresses(H1, ("web",)))
    network.do(ReleaseAddresses(H1, ("web",)))
    assert not network.replica(H0).facts.has(TentativeRecord)


@pytest.mark.parametrize("user", [H1, H3])
def test_unused_ring_gives_way_to_one_with_a_container_on_a_named_network(user: HostIndex) -> None:
    network = two_pairs(kernels=True)
    network.do(StartPluginContainer(user, "web", network="shop"))
    used = rings(network)[user // 2]
    network.do(ConnectTo(H1, H2), then_s=10)
    assert rings(network) == [used]
    assert network.shows(H0, "alarms") == ()


@pytest.mark.parametrize("absent", [H0, H1])
def test_host_that_has_missed_a_merge_follows_and_yields_a_duplicate(absent: HostIndex) -> None:
    network = two_pairs(kernels=True)
    network.do(Attach(H2, "first"), Attach(H3, "second"))
    network.do(Split((absent,)), ConnectTo(HostIndex(1 - absent), H2), then_s=10)
    network.do(Attach(absent, "late"))
    duplicate = network.address(absent, "late")
    assert duplicate in (network.address(H2, "first"), network.address(H3, "second"))
    network.do(Heal(), then_s=60)
    assert len(rings(network)) == 1
    assert network.address(absent, "late") != duplicate
    assert network.shows(absent, "alarms") == ()


@pytest.mark.parametrize("mode", ["seed", "consensus"])
def test_ring_of_a_host_with_ipalloc_init_is_never_tentative(mode: str) -> None:
    network = Network("p", hosts=(HostSpec("h0", ring=mode),))
    network.do(AllocateAddresses(H0, ("web",)))
    network.do(ReleaseAddresses(H0, ("web",)))
    assert not network.replica(H0).facts.has(TentativeRecord)


def test_record_that_a_downgraded_host_has_left_hides_neither_a_split_nor_its_containers(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    network = two_pairs()
    monkeypatch.setattr(FirstRing, "facts_changed", lambda _: None)
    network.do(ConnectTo(H1, H2))
    assert "IP allocation is split" in "".join(network.shows(H2, "alarms"))
    network.do(AllocateAddresses(H0, ("web",)))
    bootstrap = network.replica(H1).allocator.bootstrap
    assert bootstrap is not None
    assert not bootstrap.membership.is_tentative(bootstrap.membership.ring)


def test_used_ring_does_not_follow_a_member_that_has_joined_another_network() -> None:
    network = Network("p", hosts=(*star(3), HostSpec("h3")), allow=("two-rings",))
    network.do(Split((H2, H3)), AllocateAddresses(H1, ("db",)), AllocateAddresses(H3, ("web",)), ConnectTo(H2, H3))
    network.do(Heal(), then_s=20)
    assert rings(network) == [(peer_name(H0),), (peer_name(H3),)]


def test_used_ring_does_not_follow_a_reinstalled_first_host() -> None:
    network = two_pairs(allow=("amnesia", "two-rings"))
    network.do(AllocateAddresses(H1, ("db",)), AllocateAddresses(H3, ("web",)))
    before = rings(network)
    network.do(Split((H1,)), Wipe(H0), Start(H0), ConnectTo(H0, H2))
    network.do(Heal(), ConnectTo(H1, H0), then_s=20)
    assert sorted(rings(network)) == before


def test_used_ring_does_not_follow_a_first_host_that_was_reset_and_purged() -> None:
    network = two_pairs(purge_ms=PURGE_MS, allow=("amnesia", "two-rings"))
    network.do(AllocateAddresses(H1, ("db",)), AllocateAddresses(H3, ("web",)))
    before = rings(network)
    network.do(ResetHost(H0), then_s=PURGED_S)
    assert not network.replica(H1).store.incarnations(peer_name(H0))
    network.do(Split((H1,)), Start(H0), ConnectTo(H0, H2))
    network.do(Heal(), ConnectTo(H1, H0), then_s=20)
    assert sorted(rings(network)) == before


@pytest.mark.parametrize("has_missed_merge", [False, True])
def test_host_with_claims_in_an_abandoned_ring_is_purged(has_missed_merge: bool) -> None:
    network = two_pairs(purge_ms=PURGE_MS)
    network.do(AllocateAddresses(H2, ("web",)), ConnectTo(H1, H2), then_s=0 if has_missed_merge else 3)
    network.do(CutPower(H0), then_s=65)
    network.do(RemovePeers(H2, (H0,), False), then_s=PURGED_S)
    assert not network.replica(H2).store.incarnations(peer_name(H0))


def test_host_that_is_down_neither_holds_up_a_merge_nor_raises_an_alarm() -> None:
    network = two_pairs()
    network.do(AllocateAddresses(H2, ("web",)), CutPower(H0), ConnectTo(H1, H2), then_s=70)
    assert len(rings(network)) == 1
    assert network.shows(H1, "alarms") == network.shows(H2, "alarms") == ()


@pytest.mark.parametrize("is_used", [False, True])
@pytest.mark.parametrize(("member", "newcomer"), [(H1, H2), (H2, H1)])
def test_block_that_a_reinstalled_first_host_grants_again_gets_one_owner(
    member: HostIndex, newcomer: HostIndex, is_used: bool
) -> None:
    hosts = tuple(replace(host, starts=index != newcomer) for index, host in enumerate(star(3)))
    network = Network("p", hosts=hosts, allow=("two-rings",))
    network.do(AllocateAddresses(member if is_used else H0, ("web",)))
    network.do(Split((member,)), Reinstall(H0, False), Start(newcomer))
    network.do(Heal(), ConnectTo(H0, member), then_s=60)
    assert network.shows(member, "alarms") == network.shows(member, "stranded") == ()
