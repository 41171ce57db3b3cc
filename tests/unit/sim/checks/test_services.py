"""Tests that the simulator detects a service that forwards to the wrong endpoints (invariant I13)."""

from sim.actions import Attach, Export, SetEndpointHealth
from tests.unit.sim.watched import ONE, A, SimulatedNetwork


def with_service() -> SimulatedNetwork:
    network = SimulatedNetwork(ONE)
    network.perform(Attach(A, "c1"), Attach(A, "c2"))
    network.wait(2_000)
    network.perform(Export(A, 1))
    network.wait(5_000)
    assert problems(network) == []
    return network


def problems(network: SimulatedNetwork) -> list[str]:
    return [problem for problem in network.run.checks.unfinished() if problem.startswith("I13")]


def test_unresponsive_endpoint_blocks_convergence_until_it_is_dropped() -> None:
    network = with_service()
    network.perform(SetEndpointHealth(A, "c2"))
    assert problems(network) == ["I13: service s1 on a still forwards to 10.32.0.2, which does not respond"]
    network.wait(5_000)
    assert problems(network) == []


def test_target_that_is_no_container_blocks_convergence() -> None:
    network = with_service()
    network.world.end_netns(network.world.hosts[A], "c2")
    assert problems(network) == ["I13: service s1 on a forwards to ['10.32.0.2'], which it does not name"]
