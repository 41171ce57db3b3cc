"""Tests that simulated Kubernetes actions run only when they could happen in a real cluster."""

from sim.actions import CutPower
from sim.faults.clusters import DeleteNode, KubectlApply, ServeStaleResponses, SlowApiServer, StopApiServer, end_faults
from tests.unit.sim.watched import ONE, A, B, SimulatedNetwork


def test_actions_are_skipped_outside_kubernetes() -> None:
    network = SimulatedNetwork(ONE, kernels=False)
    assert not any(
        network.perform(StopApiServer(), SlowApiServer(100), ServeStaleResponses(A, 1), KubectlApply(A, 1, 0))
    )


def test_node_is_deleted_only_while_its_machine_is_off_and_the_api_server_is_up() -> None:
    network = SimulatedNetwork(cluster=True, ring="consensus", kernels=False)
    network.wait(10_000)
    assert network.perform(DeleteNode(B)) == [False]
    assert network.perform(CutPower(B), StopApiServer(), DeleteNode(B)) == [True, True, False]
    end_faults(network.simulation)
    assert network.perform(DeleteNode(B), DeleteNode(B)) == [True, False]
