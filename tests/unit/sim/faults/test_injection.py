"""Tests which kinds of fault are combined in one run."""

from sim.faults.generator import Schedule
from sim.faults.injection import GENERATORS, ISOLATING, STATE_LOSS, FaultInjector
from tests.unit.sim.watched import ONE, SimulatedNetwork


def kinds_by_seed(profile: str) -> list[set[str]]:
    simulation = SimulatedNetwork(ONE, kernels=False).simulation
    return [set(FaultInjector(simulation, Schedule(), str(seed), profile).kinds) for seed in range(300)]


def test_every_kind_is_drawn_and_some_runs_have_no_faults() -> None:
    runs = kinds_by_seed("all")
    assert set().union(*runs) == set(GENERATORS)
    assert set() in runs


def test_host_that_may_lose_its_state_is_never_isolated() -> None:
    forgetful = [kinds for kinds in kinds_by_seed("all") if kinds.intersection(STATE_LOSS)]
    assert forgetful
    assert set().union(*forgetful).isdisjoint(ISOLATING)


def test_locked_network_has_no_operators_and_loses_no_state() -> None:
    assert set(GENERATORS).difference(*kinds_by_seed("lock")) == {"operators", *STATE_LOSS}
