"""Simulates `--ephemeral` hosts: their address blocks, their automatic removal, and their behaviour in a partition."""

from __future__ import annotations

import os
from dataclasses import replace

import pytest

from core.facts.keys import read_retired_key
from core.facts.types import EphemeralRecord, RetiredRecord, RingClaim
from core.ipam import owned_ranges
from sim.actions import ConnectTo, CutPower, Heal, HostIndex, Kill, RemovePeers, ShutDown, Split, Start, Take
from sim.generate import autoscaling
from sim.run import Run
from tests.sim.turnover import TIMEOUT_S, Network

H0, H1, H2, H3, H4, H5 = map(HostIndex, range(6))
SIZE = 1 << 20
NOTICE_S = 100
"""A silent host counts as reachable for less than this."""


def with_containers(kinds: str, universe: str = "10.32.0.0/12") -> Network:
    """Return a network whose first host has founded the ring, and in which every running host has one container."""
    network = Network(kinds[0] + kinds[1:].upper(), universe)
    network.do(Take(H0, ("c0",)))
    for index in (HostIndex(index) for index in range(1, len(kinds)) if kinds[index].islower()):
        network.do(Start(index), Take(index, (f"c{index}",)), then_s=10)
    return network


@pytest.mark.parametrize("kind", ["P", "E"])
def test_instances_get_a_small_block_within_three_seconds(kind: str) -> None:
    network = with_containers("p" + kind * 30)
    for index in map(HostIndex, range(1, 31)):
        network.do(Start(index), Take(index, ("web",)), then_s=3)
        assert network.address(index, "web")
        network.do(CutPower(index), then_s=0)
    assert network.owners()["h0"] == SIZE - 30 * 256


def test_a_vanished_owner_of_most_addresses_costs_a_newcomer_little_time() -> None:
    network = with_containers("ppP")
    network.do(CutPower(H0), then_s=0)
    network.run.world.hosts[H2].config = replace(network.run.world.hosts[H2].config, targets=("10.0.0.2",))
    network.do(Start(H2), Take(H2, ("web",)), then_s=3)
    assert network.address(H2, "web")


def test_a_host_that_asks_again_gets_more() -> None:
    network = with_containers("pp", "10.32.0.0/24")
    assert network.owners()["h1"] == 4
    network.do(Take(H1, tuple(f"web{number}" for number in range(12))))
    assert network.owners()["h1"] == 4 + 8 + 24


def test_an_ephemeral_host_gets_no_share_of_the_first_division() -> None:
    network = Network("pe")
    network.do(Take(H1, ("web",)))
    assert network.owners() == {"h0": SIZE - 256, "h1": 256}


def test_a_shutdown_hands_back_what_is_free_and_a_restart_nothing() -> None:
    network = with_containers("pee")
    network.do(Kill(H1), Start(H1))
    assert network.owners()["h1"] == 256
    network.do(ShutDown(H1))
    assert network.owners() == {"h0": SIZE - 257, "h1": 1, "h2": 256}
    network.do(Start(H1), Take(H1, ("web",)))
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
    network.do(Start(H2), Take(H2, ("web",)), then_s=0)
    while len(network.owners(H0)) == len(network.owners(H1)) == 2:
        network.wait(0.001)
    network.do(CutPower(H1), CutPower(H2), then_s=TIMEOUT_S + NOTICE_S)
    assert network.owners() == {"h0": SIZE}


def test_a_host_that_has_vanished_later_keeps_its_whole_timeout() -> None:
    network = with_containers("pee")
    network.do(CutPower(H1), then_s=200)
    network.do(CutPower(H2), then_s=TIMEOUT_S - 10)
    assert len(network.owners()) == 3
    assert network.shows(H0, "alarms") == ()
    network.do(Kill(H0), Start(H0), then_s=20)
    network.do(Start(H2), then_s=TIMEOUT_S + NOTICE_S)
    assert network.owners() == {"h0": SIZE - 256, "h2": 256}


def test_removals_keep_up_with_hosts_that_never_stop_vanishing() -> None:
    network = with_containers("p" + "e" * 6)
    for index in map(HostIndex, range(1, 7)):
        network.do(CutPower(index), then_s=120)
    assert not {"h1"} & network.owners().keys()


def test_a_permanent_host_is_waited_for_and_never_removed() -> None:
    network = with_containers("ppe")
    network.do(CutPower(H1), CutPower(H2), then_s=3 * TIMEOUT_S)
    assert len(network.owners()) == 3
    (warning,) = network.shows(H0, "warnings")
    assert "h2 are not removed while h1 is unreachable" in warning
    assert "'weave rmpeer h1 h2' (this host has seen h1, h2 unreachable for only 14 minutes" in warning
    network.do(Start(H1), then_s=TIMEOUT_S + NOTICE_S)
    assert network.owners() == {"h0": SIZE - 256, "h1": 256}


def test_an_ephemeral_host_beside_an_absent_permanent_one_keeps_its_addresses() -> None:
    network = with_containers("ppe")
    network.do(Split((H0,)), then_s=2 * TIMEOUT_S)
    network.do(Take(H2, ("web",)))
    assert network.address(H2, "web")
    network.do(Heal(), Split((H2,)), ConnectTo(H0, H1), then_s=TIMEOUT_S - 10)
    assert network.owners()["h2"] == 256


def test_a_host_that_is_cut_off_stops_allocating_also_after_a_restart_and_rejoins() -> None:
    network = with_containers("pee")
    network.do(Split((H1, H2)), then_s=60)
    network.do(Take(H1, ("early",)), then_s=TIMEOUT_S - 70)
    network.do(Take(H1, ("late",)), Kill(H2), Start(H2), then_s=20)
    network.do(Take(H2, ("restarted",)), then_s=TIMEOUT_S)
    assert network.address(H1, "early")
    assert (network.address(H1, "late"), network.address(H2, "restarted")) == ("", "")
    assert "this ephemeral host assigns no new addresses" in network.shows(H1, "pending")[0]
    assert network.owners() == {"h0": SIZE}
    assert not network.replica(H1).facts.has(RetiredRecord)
    network.do(Heal(), then_s=400)
    assert network.address(H1, "late")
    assert network.address(H2, "restarted")
    assert not network.run.simulation.expected.shared


def test_a_machine_that_was_frozen_learns_of_its_removal_before_it_allocates() -> None:
    network = with_containers("pe")
    network.run.world.pause(network.run.world.hosts[H1], 2 * TIMEOUT_S * 1_000_000)
    network.do(Split((H1,)), Take(H1, ("web",)), then_s=2 * TIMEOUT_S + 5)
    assert network.owners() == {"h0": SIZE}
    assert not network.address(H1, "web")
    network.do(Heal(), then_s=NOTICE_S)
    assert network.address(H1, "web")


def test_the_claims_of_the_permanent_host_do_not_grow_with_each_instance(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(owned_ranges, "COMPACT_FROM_CLAIMS", 1)
    network = with_containers("p" + "E" * 16)
    for index in map(HostIndex, range(1, 17)):
        network.do(Start(index), Take(index, ("web",)))
        network.do(ShutDown(index) if index > 8 else CutPower(index), then_s=1)
    network.wait(TIMEOUT_S + NOTICE_S)
    assert network.owners() == {"h0": SIZE}
    replica = network.replica(H0)
    assert len(replica.facts.of(replica.config.peer, RingClaim)) <= 8


def test_without_permanent_hosts_the_majority_goes_on_and_newcomers_do_not_make_one() -> None:
    network = with_containers("eeeEEE")
    network.do(Split((H1, H2)), Start(H3), Start(H4), Start(H5), then_s=TIMEOUT_S + 2 * NOTICE_S)
    assert not network.replica(H0).facts.has(RetiredRecord)
    assert network.replica(H0).allocator.is_suspended
    assert network.owners(H1).keys() == {"h1", "h2"}


def test_a_majority_that_cannot_prove_it_waits_for_the_operator() -> None:
    """Of the three remaining hosts, only h2 was connected to the two that vanish."""
    walls = tuple((one, other) for one in range(5) for other in range(5) if abs(one - other) > 1)
    network = Network("eeeee", walls=walls)
    network.do(*(Take(host, (f"c{host}",)) for host in (H0, H3, H4)), then_s=30)
    network.do(CutPower(H3), CutPower(H4), then_s=TIMEOUT_S + 2 * NOTICE_S)
    network.do(Take(H0, ("web",)))
    assert not network.address(H0, "web")
    network.do(RemovePeers(H0, (H3, H4), False), then_s=60)
    assert network.address(H0, "web")
    assert network.owners().keys() <= {"h0", "h1", "h2"}


def test_addresses_that_a_removed_host_had_in_use_come_last() -> None:
    network = with_containers("peP", "10.32.0.0/28")
    doubtful = network.address(H1, "c1")
    network.do(CutPower(H1), then_s=TIMEOUT_S + NOTICE_S)
    network.do(Start(H2), Take(H2, ("first",)))
    names = [f"web{number}" for number in range(12)]
    for name in names:
        network.do(Take(H0, (name,)))
    given = [network.address(H0, name) for name in names]
    assert given[-1] == doubtful
    assert all(given)


def test_a_host_that_is_launched_without_the_option_is_permanent_again() -> None:
    network = with_containers("pe")
    host = network.run.world.hosts[H1]
    host.config = replace(host.config, ephemeral_ms=0)
    network.do(Kill(H1), Start(H1))
    assert not network.replica(H0).facts.has(EphemeralRecord)
    network.do(CutPower(H1), then_s=2 * TIMEOUT_S)
    assert "h1" in network.owners()


def test_the_operator_need_not_wait_for_the_timeout() -> None:
    network = with_containers("pe")
    network.do(CutPower(H1), then_s=NOTICE_S)
    network.do(RemovePeers(H0, (H1,), force=False))
    assert network.owners() == {"h0": SIZE}


def test_there_is_a_warning_when_unreachable_hosts_own_most_of_the_range() -> None:
    network = with_containers("pp")
    assert network.shows(H1, "warnings") == ()
    network.do(CutPower(H0), then_s=300)
    advice = "unreachable hosts own 99% of 10.32.0.0/12 (h0): if they are gone for good, run 'weave rmpeer h0'"
    caveat = " (this host has seen h0 unreachable for only 4 minutes; do not remove a host that may come back)"
    assert network.shows(H1, "warnings") == (advice + caveat,)
    network.wait(3600)
    assert network.shows(H1, "warnings") == (advice,)


def test_instances_come_and_vanish_under_partitions_and_all_space_returns() -> None:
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
