"""Tests that simulated service commands run only when their outcome can be predicted."""

from sim.actions import Attach
from sim.faults.services import BindService, Export, RemoveService, SetEndpointHealth
from tests.unit.sim.watched import ONE, A, B, SimulatedNetwork


def test_service_is_changed_only_on_its_own_host_and_one_request_at_a_time() -> None:
    network = SimulatedNetwork()
    assert network.perform(BindService(A, 1), Export(A, 1), BindService(A, 1)) == [False, True, False]
    network.wait(2_000)
    assert network.perform(BindService(B, 1), RemoveService(B, 1), RemoveService(A, 1)) == [False, False, True]
    network.wait(2_000)
    assert network.perform(BindService(A, 1)) == [False]
    assert network.simulation.expected.done == {"set-service": 1, "remove-service": 1}


def test_health_changes_only_for_a_known_container_and_only_if_it_differs() -> None:
    network = SimulatedNetwork(ONE)
    sick, healthy = SetEndpointHealth(A, "c1"), SetEndpointHealth(A, "c1", is_sick=False)
    assert network.perform(sick, Attach(A, "c1"), healthy, sick, sick) == [False, True, False, True, False]
