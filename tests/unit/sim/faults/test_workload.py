"""Tests which user requests are generated for a run."""

import pytest

from sim.actions import ApplyPolicy, Attach, Export, Expose
from sim.faults.generator import Schedule
from sim.faults.workload import Workload
from tests.unit.sim.watched import ONE, SimulatedNetwork


def kinds_of(profile: str, **fields: object) -> set[type]:
    """Return the kinds of action that several seeds choose on an idle host."""
    simulation, kinds = SimulatedNetwork(ONE, **fields).simulation, set()
    for seed in range(10):
        schedule = Schedule()
        Workload(simulation, schedule, str(seed), profile)
        kinds.update(type(action) for _ in range(50) for action in schedule.take())
    return kinds


def test_containers_are_attached_only_on_hosts_with_kernels() -> None:
    assert Attach in kinds_of("all") - kinds_of("all", kernels=False)


@pytest.mark.parametrize(("profile", "kind"), [("edge", Expose), ("services", Export), ("policy", ApplyPolicy)])
def test_profile_adds_the_requests_of_its_subject(profile: str, kind: type) -> None:
    assert kind in kinds_of(profile) - kinds_of("all")
