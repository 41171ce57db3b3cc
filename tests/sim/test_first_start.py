"""Tests the first addresses of hosts that were launched as README says, without being told how many they are."""

import pytest

from core.facts.types import SeedAccepted, SeedPromise
from core.ipam.ring.bootstrap import JITTER_MS, RETRY_MS
from sim.actions import AllocateAddresses, AllocateInSubnet, CutPower, HostIndex
from sim.faults.first_start import RETURN_MS
from sim.generate import FIRST_START_MS, draw, has_first_start
from sim.run import Run, play
from sim.scenario import Expectation, HostSpec, Scenario, Step
from tests.sim.turnover import Network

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


def test_first_host_needs_a_majority_in_both_phases_of_the_vote() -> None:
    """Hosts with an explicit count start no vote when they join."""
    network = Network("p", hosts=(HostSpec("first"), *(HostSpec(name, (FIRST,), ring="consensus") for name in "bc")))
    first = network.replica(FIRST)
    network.do(AllocateAddresses(FIRST, ("web",)), then_s=0)
    while not first.facts.has(SeedAccepted):
        network.wait(0.001)
    assert len(list(first.facts.all(SeedPromise))) >= 2
    assert first.allocator.ring is None


@pytest.mark.parametrize(
    ("first", "observers"),
    [(HostSpec("first"), "b"), (HostSpec("first", ring="consensus", among=(FIRST,)), "bc")],
    ids=["two-hosts", "explicit-count"],
)
def test_first_address_is_not_delayed_with_two_hosts_or_an_explicit_count(first: HostSpec, observers: str) -> None:
    hosts = (first, *(HostSpec(name, (FIRST,), ring="observer") for name in observers))
    steps = (Step(5_000, AllocateAddresses(FIRST, ("web",))),)
    expect = (Expectation(5_500, (FIRST,), "held", "web 10.32.0.1/24"),)
    is_default = not first.among
    scenario = Scenario("1", hosts, "10.32.0.0/24", "consensus", 6_000, steps, expect=expect, default_init=is_default)
    assert not play(scenario).violation


def test_random_steps_wait_until_the_first_containers_run() -> None:
    seed = next(seed for seed in range(100) if has_first_start(seed, "home"))
    run = Run(draw(seed, "home"), profile="home")
    run.until(FIRST_START_MS - 1)
    assert 0 < max(run.simulation.applied_us.values()) <= RETURN_MS * 1000


def test_first_host_that_founds_the_ring_needs_no_other_host_for_any_subnet() -> None:
    network = Network("ppp")
    network.do(AllocateAddresses(FIRST, ("web",)))
    network.do(CutPower(HostIndex(1)), CutPower(HostIndex(2)), AllocateInSubnet(FIRST, "db", "10.44.1.0/24"))
    assert network.address(FIRST, "db") == "10.44.1.1"
