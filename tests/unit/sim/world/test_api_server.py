"""Tests the simulated Kubernetes API server."""

import pytest

from core.events import NodesListed
from sim.actions import CutPower, DeleteNode, Kill, Start
from tests.unit.sim.watched import A, B, SimulatedNetwork


@pytest.fixture
def network() -> SimulatedNetwork:
    cluster = SimulatedNetwork(cluster=True, ring="consensus", kernels=False)
    cluster.wait(10_000)
    return cluster


def test_machine_whose_node_was_deleted_registers_with_the_same_name_and_a_new_uid(network: SimulatedNetwork) -> None:
    server = network.simulation.api_server
    old = server.node(B)
    network.perform(CutPower(B), DeleteNode(B), Start(B))
    network.wait(10_000)
    new = server.node(B)
    assert new.name == old.name
    assert (server.was_deleted(old.uid), server.was_deleted(new.uid)) == (True, False)


def test_stale_response_can_predate_a_node_and_affects_only_one_host(network: SimulatedNetwork) -> None:
    server = network.simulation.api_server
    server.behind[A] = server.changes_since(B)
    network.wait(20_000)
    assert [server.node(B) in network.events(host, NodesListed)[-1].nodes for host in (A, B)] == [False, True]


def test_nodes_are_reported_only_at_a_start_and_after_a_change(network: SimulatedNetwork) -> None:
    network.wait(20_000)
    network.clear_history()
    network.wait(40_000)
    assert network.events(A, NodesListed) == []
    network.perform(Kill(A), Start(A))
    network.wait(20_000)
    network.perform(CutPower(B), DeleteNode(B))
    network.wait(17_000)
    assert [(len(event.nodes), event.is_fresh) for event in network.events(A, NodesListed)] == [(2, True), (1, False)]
