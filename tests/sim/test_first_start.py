"""Tests the first addresses of hosts that were launched as README says, without being told how many they are."""

from __future__ import annotations

from core.ipam.ring.bootstrap import JITTER_MS, RETRY_MS
from sim.actions import AllocateAddresses, HostIndex
from sim.generate import draw, has_first_start
from sim.run import play
from sim.scenario import Expectation, HostSpec, Scenario, Step

FIRST = HostIndex(0)


def test_many_runs_of_swarm_and_home_start_with_the_default_quorum() -> None:
    for profile, share_min in (("home", 0.4), ("swarm", 0.15)):
        scenarios = [draw(seed, profile) for seed in range(100) if has_first_start(seed, profile)]
        assert len(scenarios) >= 100 * share_min
        for first, *joined in (scenario.configs() for scenario in scenarios):
            assert (first.targets, first.seed.mode, first.seed.count) == ((), "consensus", 0)
            assert {(len(config.targets), config.seed) for config in joined} == {(1, first.seed)}
        assert not any("two-rings" in scenario.allow for scenario in scenarios)


def test_reachable_hosts_that_do_not_vote_delay_the_first_address_only_briefly() -> None:
    hosts = (HostSpec("first"), *(HostSpec(name, (FIRST,), ring="observer") for name in "bc"))
    served_ms = 5_000 + RETRY_MS + JITTER_MS + 500
    expect = (
        Expectation(5_000 + RETRY_MS - 100, (FIRST,), "held", ""),
        Expectation(served_ms, (FIRST,), "held", "web 10.32.0.1/24"),
    )
    steps = (Step(5_000, AllocateAddresses(FIRST, ("web",))),)
    scenario = Scenario("1", hosts, "10.32.0.0/24", "consensus", served_ms + 1, steps, expect=expect, default_init=True)
    assert not play(scenario).violation
