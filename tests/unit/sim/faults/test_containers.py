"""Tests the simulated exit of a container."""

from core.events import ContainerGone
from sim.actions import (
    Attach,
    ExitContainer,
    Kill,
    Start,
)
from tests.unit.sim.watched import A, SimulatedNetwork


def test_container_exit_while_the_agent_is_down_is_reported_at_startup() -> None:
    network = SimulatedNetwork()
    network.perform(Attach(A, "web"))
    network.wait(1_000)
    network.perform(Kill(A))
    assert network.perform(ExitContainer(A, "web"), ExitContainer(A, "web")) == [True, False]
    assert network.perform(Start(A)) == [True]
    assert [event.container for event in network.events(A, ContainerGone)] == ["web"]


def test_container_exit_fails_its_pending_attach_request() -> None:
    network = SimulatedNetwork()
    network.perform(Attach(A, "web"))
    assert network.perform(ExitContainer(A, "web")) == [True]
    network.wait(1_000)
    assert list(network.simulation.expected.replies[A]) == ["no attach web: web has exited"]
    assert network.perform(Attach(A, "web")) == [True], "the name is free"
