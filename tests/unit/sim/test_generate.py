"""Tests that the scenarios that are drawn from seeds are valid."""

import random
from itertools import combinations

import pytest

from sim.generate import FEATURES, PROFILES, SWARM, add_lans, draw, features_of
from sim.generate_addresses import ADDRESSES, History, history_of
from sim.scenario import HostSpec
from sim.scenario_file import dump, load
from sim.shrink_candidates import is_consistent
from tests.unit.sim.watched import A, B


@pytest.mark.parametrize("profile", PROFILES)
def test_hosts_that_must_converge_can_connect_and_the_scenario_can_be_stored(profile: str) -> None:
    for seed in range(20):
        scenario = draw(seed, profile)
        is_connected_by_a_step = profile == ADDRESSES and history_of(seed) is History.MERGE
        assert is_consistent(scenario) != is_connected_by_a_step, seed
        assert load(dump(scenario)) == scenario, seed


def test_hosts_behind_nats_get_a_lan_and_must_discover_each_other() -> None:
    hosts = (HostSpec("a"), HostSpec("b", (A,), behind_nat=True), HostSpec("c", (A, B), behind_nat=True))
    placed = add_lans(random.Random(1), hosts)
    assert [(bool(host.lan), host.targets) for host in placed] == [(False, ()), (True, (A,)), (True, (A,))]
    assert add_lans(random.Random(1), hosts[:2]) == hosts[:2]


def test_all_pairs_of_features_meet_in_swarm_and_most_runs_have_partitions() -> None:
    runs = [features_of(seed, SWARM) for seed in range(200)]
    assert {pair for run in runs for pair in combinations(run, 2)} >= set(combinations(FEATURES, 2))
    assert sum("partitions" in run and len(draw(seed, SWARM).hosts) > 1 for seed, run in enumerate(runs)) > 140


def test_most_runs_of_swarm_end_with_a_partition_that_leaves_two_hosts_together() -> None:
    assert sum("outage" in features_of(seed, SWARM) and len(draw(seed, SWARM).hosts) > 2 for seed in range(100)) > 70
