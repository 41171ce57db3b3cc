"""Tests that invariant I24 notices what an agent takes from a running container."""

import pytest

from core.events import ContainerGone, Free, SetNames
from sim.actions import Attach, StartPluginContainer
from sim.expected.state import Violation
from tests.unit.sim.watched import A, SimulatedNetwork


@pytest.fixture
def network() -> SimulatedNetwork:
    network = SimulatedNetwork()
    network.perform(StartPluginContainer(A, "web"), Attach(A, "db"))
    network.wait(5_000)
    return network


@pytest.mark.parametrize("container", ["endpoint-web", "db"])
def test_removed_interface_is_a_violation(network: SimulatedNetwork, container: str) -> None:
    network.world.apply(network.world.hosts[A], ContainerGone(container))
    with pytest.raises(Violation, match=f"I24: a removes .* {container} ethwe"):
        network.wait(500)


@pytest.mark.parametrize(
    ("command", "loss"),
    [
        (Free("docker-web", ""), "its address"),
        (SetNames("endpoint-web", ()), "its name web.weave.local."),
        (SetNames("db", ()), "its name db.weave.local."),
    ],
)
def test_lost_record_is_a_violation(network: SimulatedNetwork, command: Free | SetNames, loss: str) -> None:
    network.simulation.operate(network.world.hosts[A], command)
    with pytest.raises(Violation, match=f"I24: .* has lost {loss}"):
        network.wait(2_000)
