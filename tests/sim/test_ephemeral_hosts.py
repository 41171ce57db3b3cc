"""Simulates `--ephemeral` hosts: their address blocks, their automatic removal, and their behaviour in a partition."""

import os
from dataclasses import replace

import pytest

from core.facts.keys import read_retired_key
from core.facts.types import EphemeralRecord, FenceRecord, RetiredRecord, RingClaim, TakeoverRecord
from core.ipam.removal.takeover import Takeover
from core.ipam.ring import owned_ranges
from sim.actions import (
    AllocateAddresses,
    ConnectTo,
    CutPower,
    FillDisk,
    FreeDiskSpace,
    Heal,
    HostIndex,
    Kill,
    RemovePeers,
    ResetHost,
    ShutDown,
    Split,
    Start,
)
from sim.expected.state import Violation
from sim.generate import autoscaling
from sim.run import Run
from tests.sim.turnover import TIMEOUT_S, Network

pytestmark = pytest.mark.system
H0, H1, H2, H3, H4, H5 = map(HostIndex, range(6))
SIZE = 1 << 20
NOTICE_S = 100
"""An upper bound on the time until an unresponsive host is considered unreachable."""


def with_containers(kinds: str, universe: str = "10.32.0.0/12") -> Network:
    """Return a network whose first host has founded the ring, and in which every running host has one container."""
    network = Network(kinds[0] + kinds[1:].upper(), universe)
    network.do(AllocateAddresses(H0, ("c0",)))
    for index in (HostIndex(index) for index in range(1, len(kinds)) if kinds[index].islower()):
        network.do(Start(index), AllocateAddresses(index, (f"c{index}",)), then_s=10)
    return network


@pytest.mark.parametrize("kind", ["P", "E"])
def test_instances_get_a_small_block_within_three_seconds(kind: str) -> None:
    network = with_containers("p" + kind * 30)
    for index in map(HostIndex, range(1, 31)):
        network.do(Start(index), AllocateAddresses(index, ("web",)), then_s=3)
        assert network.address(index, "web")
        network.do(CutPower(index), then_s=0)
    assert network.owners()["h0"] == SIZE - 30 * 256


def test_new_host_gets_an_address_in_three_seconds_although_the_main_owner_is_down() -> None:
    network = with_containers("ppP")
    network.do(CutPower(H0), then_s=0)
    network.run.world.hosts[H2].config = replace(network.run.world.hosts[H2].config, targets=("10.0.0.2",))
    network.do(Start(H2), AllocateAddresses(H2, ("web",)), then_s=3)
    assert network.address(H2, "web")


def test_granted_blocks_grow_with_each_further_request() -> None:
    network = with_containers("pp", "10.32.0.0/24")
    assert network.owners()["h1"] == 4
    network.do(AllocateAddresses(H1, tuple(f"web{number}" for number in range(12))))
    assert network.owners()["h1"] == 4 + 8 + 24


def test_an_ephemeral_host_gets_no_share_of_the_first_division() -> None:
    network = Network("pe")
    network.do(AllocateAddresses(H1, ("web",)))
    assert network.owners() == {"h0": SIZE - 256, "h1": 256}


def test_shutdown_returns_free_addresses_but_an_agent_restart_does_not() -> None:
    network = with_containers("pee")
    network.do(Kill(H1), Start(H1))
    assert network.owners()["h1"] == 256
    network.do(ShutDown(H1))
    assert network.owners() == {"h0": SIZE - 257, "h1": 1, "h2": 256}
    network.do(Start(H1), AllocateAddresses(H1, ("web",)))
    assert network.address(H1, "web")


def test_hosts_that_vanish_together_are_removed_together_after_the_timeout() -> None:
    network = with_containers("peee")
    network.do(CutPower(H1), CutPower(H2), then_s=TIMEOUT_S)
    assert len(network.owners()) == 4
    network.wait(NOTICE_S)
    assert network.owners() == {"h0": SIZE - 256, "h3": 256}
    assert network.shows(H0, "alarms") == network.shows(H3, "alarms") == ()


def test_a_host_that_vanishes_as_it_gets_its_first_block_is_removed() -> None:
    network = with_containers("peE")
    network.do(Start(H2), AllocateAddresses(H2, ("web",)), then_s=0)
    while len(network.owners(H0)) == len(network.owners(H1)) == 2:
        network.wait(0.001)
    network.do(CutPower(H1), CutPower(H2), then_s=TIMEOUT_S + NOTICE_S)
    assert network.owners() == {"h0": SIZE}


def test_host_that_vanishes_later_gets_its_full_removal_timeout() -> None:
    network = with_containers("pee")
    network.do(CutPower(H1), then_s=200)
    network.do(CutPower(H2), then_s=TIMEOUT_S - 10)
    assert len(network.owners()) == 3
    assert network.shows(H0, "alarms") == ()
    network.do(Kill(H0), Start(H0), then_s=20)
    network.do(Start(H2), then_s=TIMEOUT_S + NOTICE_S)
    assert network.owners() == {"h0": SIZE - 256, "h2": 256}


def test_continuous_host_loss_does_not_postpone_the_first_removal() -> None:
    network = with_containers("p" + "e" * 6)
    for index in map(HostIndex, range(1, 7)):
        network.do(CutPower(index), then_s=120)
    assert not {"h1"} & network.owners().keys()


def test_unreachable_permanent_host_blocks_automatic_removal_and_is_never_removed() -> None:
    network = with_containers("ppe")
    network.do(CutPower(H1), CutPower(H2), then_s=3 * TIMEOUT_S)
    assert len(network.owners()) == 3
    (warning,) = network.shows(H0, "warnings")
    assert "h2 are not removed while h1 is unreachable" in warning
    assert "'weave rmpeer h1 h2' (this host has seen h1, h2 unreachable for only 14 minutes" in warning
    network.do(Start(H1), then_s=TIMEOUT_S + NOTICE_S)
    assert network.owners() == {"h0": SIZE - 256, "h1": 256}


def test_ephemeral_host_keeps_allocating_while_one_permanent_host_is_reachable() -> None:
    network = with_containers("ppe")
    network.do(Split((H0,)), then_s=2 * TIMEOUT_S)
    network.do(AllocateAddresses(H2, ("web",)))
    assert network.address(H2, "web")
    network.do(Heal(), Split((H2,)), ConnectTo(H0, H1), then_s=TIMEOUT_S - 10)
    assert network.owners()["h2"] == 256


def test_partitioned_ephemeral_host_stops_allocating_across_restarts_until_it_rejoins() -> None:
    network = with_containers("pee")
    network.do(Split((H1, H2)), then_s=60)
    network.do(AllocateAddresses(H1, ("early",)), then_s=TIMEOUT_S - 70)
    network.do(AllocateAddresses(H1, ("late",)), Kill(H2), Start(H2), then_s=20)
    network.do(AllocateAddresses(H2, ("restarted",)), then_s=TIMEOUT_S)
    assert network.address(H1, "early")
    assert (network.address(H1, "late"), network.address(H2, "restarted")) == ("", "")
    assert "this ephemeral host assigns no new addresses" in network.shows(H1, "pending")[0]
    assert network.owners() == {"h0": SIZE}
    assert not network.replica(H1).facts.has(RetiredRecord)
    network.do(Heal(), then_s=400)
    assert network.address(H1, "late")
    assert network.address(H2, "restarted")
    assert not network.run.simulation.expected.shared


def test_paused_machine_learns_of_its_removal_before_it_allocates() -> None:
    network = with_containers("pe")
    network.run.world.pause(network.run.world.hosts[H1], 2 * TIMEOUT_S * 1_000_000)
    network.do(Split((H1,)), AllocateAddresses(H1, ("web",)), then_s=2 * TIMEOUT_S + 5)
    assert network.owners() == {"h0": SIZE}
    assert not network.address(H1, "web")
    network.do(Heal(), then_s=NOTICE_S)
    assert network.address(H1, "web")


def test_ring_claims_of_the_permanent_host_stay_bounded_under_host_churn(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(owned_ranges, "COMPACT_FROM_CLAIMS", 1)
    network = with_containers("p" + "E" * 16)
    for index in map(HostIndex, range(1, 17)):
        network.do(Start(index), AllocateAddresses(index, ("web",)))
        network.do(ShutDown(index) if index > 8 else CutPower(index), then_s=1)
    network.wait(TIMEOUT_S + NOTICE_S)
    assert network.owners() == {"h0": SIZE}
    replica = network.replica(H0)
    assert len(replica.facts.of(replica.config.peer, RingClaim)) <= 8


def test_without_permanent_hosts_only_the_majority_continues_and_new_hosts_do_not_count() -> None:
    network = with_containers("eeeEEE")
    network.do(Split((H1, H2)), Start(H3), Start(H4), Start(H5), then_s=TIMEOUT_S + 2 * NOTICE_S)
    assert not network.replica(H0).facts.has(RetiredRecord)
    assert network.replica(H0).allocator.is_suspended
    assert network.owners(H1).keys() == {"h1", "h2"}


def test_majority_that_cannot_be_proven_suspends_allocation_until_rmpeer() -> None:
    """Of the three remaining hosts, only h2 was connected to the two that vanish."""
    walls = tuple((source, target) for source in range(5) for target in range(5) if abs(source - target) > 1)
    network = Network("eeeee", walls=walls)
    network.do(*(AllocateAddresses(host, (f"c{host}",)) for host in (H0, H3, H4)), then_s=30)
    network.do(CutPower(H3), CutPower(H4), then_s=TIMEOUT_S + 2 * NOTICE_S)
    network.do(AllocateAddresses(H0, ("web",)))
    assert not network.address(H0, "web")
    network.do(RemovePeers(H0, (H3, H4), False), then_s=60)
    assert network.address(H0, "web")
    assert network.owners().keys() <= {"h0", "h1", "h2"}


def test_addresses_in_use_on_a_removed_host_are_reallocated_last() -> None:
    network = with_containers("peP", "10.32.0.0/28")
    old_address = network.address(H1, "c1")
    network.do(CutPower(H1), then_s=TIMEOUT_S + NOTICE_S)
    network.do(Start(H2), AllocateAddresses(H2, ("first",)))
    names = [f"web{number}" for number in range(12)]
    for name in names:
        network.do(AllocateAddresses(H0, (name,)))
    allocated = [network.address(H0, name) for name in names]
    assert allocated[-1] == old_address
    assert all(allocated)


def test_relaunch_without_the_ephemeral_option_makes_a_host_permanent() -> None:
    network = with_containers("pe")
    host = network.run.world.hosts[H1]
    host.config = replace(host.config, ephemeral_ms=0)
    network.do(Kill(H1), Start(H1))
    assert not network.replica(H0).facts.has(EphemeralRecord)
    network.do(CutPower(H1), then_s=2 * TIMEOUT_S)
    assert "h1" in network.owners()


def test_rmpeer_removes_an_ephemeral_host_before_its_timeout() -> None:
    network = with_containers("pe")
    network.do(CutPower(H1), then_s=NOTICE_S)
    network.do(RemovePeers(H0, (H1,), force=False))
    assert network.owners() == {"h0": SIZE}


def test_status_warns_when_unreachable_hosts_own_most_of_the_range() -> None:
    network = with_containers("pp")
    assert network.shows(H1, "warnings") == ()
    network.do(CutPower(H0), then_s=300)
    advice = "unreachable hosts own 99% of 10.32.0.0/12 (h0): if they are gone for good, run 'weave rmpeer h0'"
    caveat = " (this host has seen h0 unreachable for only 4 minutes; do not remove a host that may come back)"
    assert network.shows(H1, "warnings") == (advice + caveat,)
    network.wait(3600)
    assert network.shows(H1, "warnings") == (advice,)


def test_autoscaling_under_partitions_returns_all_addresses_to_permanent_hosts() -> None:
    """With `WEAVE_TEST_INSTANCES=500` this takes about seven minutes."""
    count = int(os.environ.get("WEAVE_TEST_INSTANCES", "20"))
    run = Run(autoscaling("many", count), profile="autoscaling")
    report = run.play()
    assert not report.violation
    permanent = {run.world.hosts[index].config.peer for index in run.scenario.core}
    replica = run.world.hosts[0].replica
    removed = {read_retired_key(key) for _, key, _ in replica.facts.all(RetiredRecord)}
    print(f"{count} instances, {len(removed)} joined and were removed; responses: {report.outcomes}")
    assert removed == set(replica.facts.peers()) - permanent
    assert {peer for peer, share in replica.allocator.ring.view().shares().items() if share} == permanent
    # The other instances came and vanished while the permanent hosts were partitioned from them.
    assert len(removed) >= count * 2 // 3


def test_removed_host_that_boots_behind_a_partition_does_not_trust_the_links_in_its_journal() -> None:
    network = with_containers("peE")
    network.do(CutPower(H1), then_s=900)
    assert "h1" not in network.owners()
    network.run.world.hosts[H2].config = replace(network.run.world.hosts[H2].config, targets=("10.0.0.2",))
    network.do(Split((H0,)), Start(H1), Start(H2), AllocateAddresses(H1, ("web",)), then_s=60)
    assert not network.address(H1, "web")


def test_removed_hosts_that_boot_together_behind_a_partition_do_not_vouch_for_each_other() -> None:
    network = with_containers("pee")
    network.do(CutPower(H1), CutPower(H2), then_s=900)
    assert "h1" not in network.owners()
    network.run.world.hosts[H2].config = replace(network.run.world.hosts[H2].config, targets=("10.0.0.2",))
    network.do(Split((H0,)), Start(H1), Start(H2), AllocateAddresses(H1, ("web",)), then_s=120)
    assert not network.address(H1, "web")


def with_vote_against_last_host(kinds: str) -> Network:
    """Return a network at the moment when h0 is removing the last host, and h1 has voted, but h0 has not heard so."""
    network, target = with_containers(kinds), HostIndex(len(kinds) - 1)
    network.do(CutPower(target), then_s=TIMEOUT_S)
    while not network.replica(H1).facts.has(FenceRecord):
        network.wait(0.001)
    return network


def test_host_whose_removal_has_completed_behind_a_partition_allocates_only_when_it_has_learned_so() -> None:
    network = with_vote_against_last_host("ppe")
    while not network.replica(H0).facts.has(RetiredRecord):
        network.wait(0.001)
    network.do(Split((H0,)), Start(H2), AllocateAddresses(H2, ("web",)), then_s=TIMEOUT_S)
    assert "h2" not in network.owners(H0)
    assert "h2" in network.owners(H1)
    assert not network.address(H2, "web")
    network.do(Heal(), then_s=NOTICE_S)
    assert network.address(H2, "web")


def test_host_whose_remover_is_gone_allocates_after_the_advised_command() -> None:
    network = with_vote_against_last_host("ppe")
    network.do(CutPower(H0), Start(H2), AllocateAddresses(H2, ("web",)), then_s=2 * NOTICE_S)
    (warning,) = (line for line in network.shows(H2, "warnings") if "h0 has begun to remove it" in line)
    assert "run 'weave rmpeer h0'" in warning
    assert warning in network.shows(H2, "pending")[0]
    network.do(RemovePeers(H2, (H0,), force=False))
    assert network.address(H2, "web")


def test_host_whose_ephemeral_remover_is_gone_allocates_after_the_timeout_of_that_remover() -> None:
    network = with_vote_against_last_host("eee")
    network.do(CutPower(H0), Start(H2), AllocateAddresses(H2, ("web",)), then_s=TIMEOUT_S)
    assert not network.address(H2, "web")
    network.wait(2 * NOTICE_S)
    assert network.address(H2, "web")


def test_host_that_returns_while_it_is_being_removed_soon_allocates_again() -> None:
    network = with_containers("pee")
    network.do(CutPower(H1), then_s=200)
    network.do(CutPower(H2), then_s=200)
    ((_, _, removal),) = network.replica(H0).facts.all(TakeoverRecord)
    assert network.run.world.hosts[H2].config.peer in removal.targets
    network.do(Start(H2), AllocateAddresses(H2, ("web",)), then_s=12)
    assert network.address(H2, "web")


def test_host_whose_remover_has_a_full_disk_allocates_when_that_disk_has_space_again() -> None:
    network = with_vote_against_last_host("ppe")
    network.do(FillDisk(H0), Start(H2), AllocateAddresses(H2, ("web",)), then_s=2 * NOTICE_S)
    assert not network.address(H2, "web")
    network.do(FreeDiskSpace(H0), then_s=NOTICE_S)
    assert network.address(H2, "web")


def test_host_may_wait_for_an_ephemeral_remover_although_it_reaches_all_permanent_hosts() -> None:
    network = with_containers("pee")
    network.do(CutPower(H2), then_s=TIMEOUT_S - 50)
    # The restart resets the timeout on h0, so h1 becomes the remover.
    network.do(Kill(H0), Start(H0))
    while not network.replica(H0).facts.has(FenceRecord):
        network.wait(0.001)
    network.do(CutPower(H1), Start(H2), AllocateAddresses(H2, ("web",)), then_s=TIMEOUT_S)
    assert not network.address(H2, "web")
    network.wait(2 * NOTICE_S)
    assert network.address(H2, "web")


def test_request_may_keep_waiting_if_a_permanent_remover_stays_down() -> None:
    network = with_vote_against_last_host("ppe")
    network.do(CutPower(H0), Start(H2), AllocateAddresses(H2, ("web",)), then_s=NOTICE_S)
    run = network.run
    run.scenario = run.simulation.scenario = replace(run.scenario, core=(H1, H2), until_ms=run.world.now_us // 1000)
    assert not run.play().violation
    assert not network.address(H2, "web")


def test_host_need_not_know_of_an_unseen_removal_once_an_operator_has_removed_it_and_its_remover() -> None:
    network = with_vote_against_last_host("ppe")
    while not network.replica(H0).facts.has(RetiredRecord):
        network.wait(0.001)
    network.do(Split((H0,)), then_s=1)
    network.do(CutPower(H0), then_s=2 * NOTICE_S)
    network.do(RemovePeers(H1, (H0, H2), force=False))
    network.do(Start(H2), AllocateAddresses(H2, ("web",)), then_s=NOTICE_S)
    assert network.address(H2, "web")


def with_unfinished_removal(kinds: str) -> Network:
    """Return a network in which h0 is removing h2 and h3, and has to wait some minutes for the timeout of h3."""
    network = with_containers(kinds)
    network.do(CutPower(H2), then_s=TIMEOUT_S - 10)
    network.do(CutPower(H3), then_s=NOTICE_S)
    assert network.replica(H1).facts.has(TakeoverRecord)
    return network


def test_host_allocates_if_its_remover_was_reset_before_the_removal_could_complete() -> None:
    network = with_unfinished_removal("ppee")
    # The simulator resets the first host only with this allowance, because that host dials no peer.
    run = network.run
    run.scenario = run.simulation.scenario = replace(run.scenario, allow=("amnesia",))
    network.do(ResetHost(H0), then_s=NOTICE_S)
    network.do(Start(H3), AllocateAddresses(H3, ("web",)), then_s=12)
    assert network.address(H3, "web")


def test_host_keeps_its_lease_while_others_are_being_removed() -> None:
    network = with_unfinished_removal("peee")
    network.wait(TIMEOUT_S / 2)
    network.do(AllocateAddresses(H1, ("web",)))
    assert network.replica(H1).facts.has(TakeoverRecord)
    assert network.address(H1, "web")


def test_advice_names_the_other_targets_and_ends_with_the_removal() -> None:
    network = with_unfinished_removal("ppee")
    network.do(CutPower(H0), Start(H3), AllocateAddresses(H3, ("web",)), then_s=2 * NOTICE_S)
    assert "run 'weave rmpeer h0 h2'" in network.shows(H3, "pending")[0]
    network.do(RemovePeers(H1, (H0, H2), force=False))
    assert network.address(H3, "web")
    network.do(Split((H3,)), then_s=TIMEOUT_S)
    network.do(AllocateAddresses(H3, ("late",)))
    assert "has begun to remove it" not in network.shows(H3, "pending")[0]


def test_connected_remover_that_never_gives_up_is_a_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    network = with_unfinished_removal("ppee")
    monkeypatch.setattr(Takeover, "_withdraw", lambda *_: None)
    with pytest.raises(Violation, match="I31"):
        network.do(Start(H3), AllocateAddresses(H3, ("web",)), then_s=NOTICE_S)
