"""Tests that the simulator detects the takeover of an existing Kubernetes node, and policies that hosts lack."""

import pytest

from core.facts.index import FactIndex
from core.facts.keys import retired_key
from core.facts.types import RetiredRecord, put
from crdt.fact import Origin
from crdt.store import Store
from sim.actions import KubectlApply
from sim.checks.cluster import ClusterChecks
from sim.expected.state import Violation
from tests.unit.sim.agents import replica_of, running
from tests.unit.sim.watched import A, B, SimulatedNetwork


@pytest.fixture
def network() -> SimulatedNetwork:
    cluster = SimulatedNetwork(cluster=True, ring="consensus", kernels=False)
    cluster.wait(15_000)
    return cluster


def test_takeover_violates_i15_unless_the_node_was_deleted(network: SimulatedNetwork) -> None:
    remover, target = replica_of(network, A), replica_of(network, B).facts.me
    removal = RetiredRecord(target.incarnation, remover.store.seq(target), 0, ())
    remover.facts.preview(put(retired_key(target.peer), removal))
    with pytest.raises(Violation, match=r"I15: .* whose node node-1-\d+ exists"):
        ClusterChecks(network.simulation, remover.store, remover.facts).snapshot()
    network.simulation.api_server.delete(B)
    ClusterChecks(network.simulation, remover.store, remover.facts).snapshot()


def test_policy_blocks_convergence_until_every_host_knows_it(network: SimulatedNetwork) -> None:
    checks = ClusterChecks(network.simulation, Store(), FactIndex(Origin("", 0)))
    network.perform(KubectlApply(A, 1, 0))
    assert list(checks.unfinished(running(network))) == [
        f"{name} does not know the policies of cluster" for name in "ab"
    ]
    network.wait(5_000)
    assert list(checks.unfinished(running(network))) == []
