"""Tests that the simulator detects a service that forwards to the wrong endpoints (invariant I13)."""

from __future__ import annotations

from sim.actions import Attach, Export, SetEndpointHealth
from sim.checks.services import unfinished
from tests.unit.sim.agents import running
from tests.unit.sim.watched import ONE, A, SimulatedNetwork


def test_unresponsive_endpoint_blocks_convergence_until_it_is_dropped() -> None:
    network = SimulatedNetwork(ONE)
    network.perform(Attach(A, "c1"), Attach(A, "c2"))
    network.wait(2_000)
    network.perform(Export(A, 1))
    network.wait(5_000)
    assert list(unfinished(network.simulation, running(network))) == []
    network.perform(SetEndpointHealth(A, "c2"))
    assert list(unfinished(network.simulation, running(network))) == [
        "service s1 on a forwards to [('10.32.0.1', 80), ('10.32.0.2', 80)], not [('10.32.0.1', 80)]"
    ]
    network.wait(5_000)
    assert list(unfinished(network.simulation, running(network))) == []
