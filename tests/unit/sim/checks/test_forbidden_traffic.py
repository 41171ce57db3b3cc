"""Tests that the simulator detects forbidden packets during faults (I38), whatever the agents believe."""

from unittest.mock import patch

import pytest

from core.kernel.policy_objects import PolicyPort
from core.kernel.subnets import IsolatedSubnet
from core.policy.registry import PolicyRegistry
from core.policy.workloads import Workloads
from sim.actions import Action, ApplyPolicy, Attach, Kill, KubectlApply, LabelContainer, Split, StartPluginContainer
from sim.checks.expectations import lines_of
from sim.expected.state import Violation
from tests.unit.sim.watched import A, B, SimulatedNetwork

DENY_INGRESS, PROTECT_APP_A, CONFINE_APP_A = 0, 1, 5


def network_with(*actions: Action, cluster: bool = False) -> SimulatedNetwork:
    network = SimulatedNetwork(cluster=cluster)
    network.perform(Attach(A, "web", label="app=a"), Attach(A, "db"), *actions)
    network.wait(10_000)
    return network


def lose_all(network: SimulatedNetwork, kind: type) -> None:
    for host in network.world.hosts:
        for item in host.kernel.observe():
            if isinstance(item, kind):
                host.kernel.lose(item)


@pytest.mark.parametrize(
    ("action", "direction"),
    [
        (ApplyPolicy(B, 1, DENY_INGRESS), "ingress"),
        (ApplyPolicy(B, 1, CONFINE_APP_A), "egress"),
        (KubectlApply(A, 1, DENY_INGRESS), "ingress"),
    ],
)
def test_policy_that_the_registry_ignores_is_still_expected(action: Action, direction: str) -> None:
    network = network_with(cluster=isinstance(action, KubectlApply))
    with patch.object(PolicyRegistry, "_effective", return_value=()):
        network.perform(action)
        with pytest.raises(Violation, match=f"I38: .* an {direction} policy forbids it"):
            network.wait(5_000)


def test_label_that_the_agent_ignores_is_still_expected() -> None:
    network = network_with(ApplyPolicy(A, 1, PROTECT_APP_A))
    with patch.object(Workloads, "write"):
        network.perform(LabelContainer(A, "db", "app=a"))
    with pytest.raises(Violation, match=r"I38: .* reaches db on a"):
        network.wait(5_000)


@pytest.mark.parametrize("fault", [Split((A,)), Kill(A)])
def test_policy_may_not_lapse_for_a_second_during_a_fault(fault: Action) -> None:
    network = network_with(ApplyPolicy(B, 1, DENY_INGRESS))
    network.perform(fault)
    network.wait(15_000)
    lose_all(network, PolicyPort)
    with pytest.raises(Violation, match="I38"):
        network.wait(1_000)


def test_policy_binds_no_host_that_it_has_not_reached() -> None:
    network = network_with(Split((A,)), ApplyPolicy(B, 1, DENY_INGRESS))
    assert "web -> db" in lines_of(network.simulation, network.world.hosts[A], "reaches")


def test_packet_that_crosses_networks_is_found() -> None:
    network = network_with(*(StartPluginContainer(B, name, network=name) for name in ("shop", "blog")))
    lose_all(network, IsolatedSubnet)
    with pytest.raises(Violation, match=r"I38: .* different networks"):
        network.wait(5_000)
