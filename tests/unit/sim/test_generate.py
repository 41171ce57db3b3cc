"""Tests that the scenarios that are drawn from seeds are valid."""

from __future__ import annotations

import random

import pytest

from sim.generate import PROFILES, add_lans, draw
from sim.scenario import HostSpec
from sim.scenario_file import dump, load
from sim.shrink_candidates import is_consistent
from tests.unit.sim.watched import A, B


@pytest.mark.parametrize("profile", PROFILES)
def test_hosts_that_must_converge_can_connect_and_the_scenario_can_be_stored(profile: str) -> None:
    for seed in range(20):
        scenario = draw(seed, profile)
        assert is_consistent(scenario), seed
        assert load(dump(scenario)) == scenario, seed


def test_hosts_behind_nats_get_a_lan_and_must_discover_each_other() -> None:
    hosts = (HostSpec("a"), HostSpec("b", (A,), behind_nat=True), HostSpec("c", (A, B), behind_nat=True))
    placed = add_lans(random.Random(1), hosts)
    assert [(bool(host.lan), host.targets) for host in placed] == [(False, ()), (True, (A,)), (True, (A,))]
    assert add_lans(random.Random(1), hosts[:2]) == hosts[:2]
