"""Tests that the simulator detects packets that are wrongly delivered or dropped (invariant I28)."""

from dataclasses import replace

import pytest

from core.kernel.objects import LibnetworkVeth, Op, Verb
from core.kernel.policy_objects import PolicyPort
from core.kernel.subnets import IsolatedSubnet
from sim.actions import Action, ApplyPolicy, StartPluginContainer
from sim.checks import traffic
from tests.unit.sim.agents import running
from tests.unit.sim.watched import A, B, SimulatedNetwork

ONLY_HTTP_TO_WEB = ApplyPolicy(A, 1, 1)


def converged(*actions: Action) -> SimulatedNetwork:
    network = SimulatedNetwork()
    network.perform(
        StartPluginContainer(A, "web", network="shop", label="app=a"),
        StartPluginContainer(B, "edge", network="shop", label="app=b"),
        StartPluginContainer(B, "blog", network="blog"),
        *actions,
    )
    network.settle()
    return network


def problems(network: SimulatedNetwork) -> str:
    return "\n".join(traffic.unfinished(network.simulation, running(network)))


@pytest.mark.parametrize(("lost", "text"), [(IsolatedSubnet, "on another network"), (PolicyPort, "against a policy")])
def test_missing_protection_is_found(lost: type, text: str) -> None:
    network = converged(ONLY_HTTP_TO_WEB)
    for kernel in (host.kernel for host in network.world.hosts):
        for item in kernel.observe():
            if isinstance(item, lost):
                kernel.lose(item)
    assert text in problems(network)


def test_allowed_traffic_that_is_dropped_is_found() -> None:
    network = converged(ONLY_HTTP_TO_WEB)
    network.world.hosts[A].kernel.policy.clear()
    assert "(6/80) does not reach endpoint-web on a" in problems(network)


def test_member_that_is_isolated_from_its_network_is_found() -> None:
    network = converged()
    kernel = network.world.hosts[B].kernel
    blog, edge = (item for item in kernel.observe() if isinstance(item, LibnetworkVeth))
    kernel.execute(Op(Verb.CHANGE, replace(edge, membership=blog.membership)))
    assert "does not reach endpoint-edge on b" in problems(network)
