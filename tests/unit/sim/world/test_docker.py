"""Tests what the agent of a simulated host learns from its Docker daemon."""

from core.events import ContainerInspected, ContainerMissing, ContainersListed
from sim.actions import Kill, RemoveContainer, SetContainerState, Start
from tests.unit.sim.watched import ONE, A, SimulatedNetwork


def test_new_agent_misses_events_until_it_has_read_all_containers() -> None:
    network = SimulatedNetwork(ONE)
    network.perform(SetContainerState(A, "removed"), SetContainerState(A, "kept"))
    assert len(network.events(A, ContainerInspected)) == 2
    network.clear_history()
    network.perform(Kill(A), Start(A), RemoveContainer(A, "removed"), SetContainerState(A, "kept", "paused"))
    assert network.events(A, ContainerInspected) == network.events(A, ContainerMissing) == []
    network.wait(1_000)
    assert network.events(A, ContainersListed) == [ContainersListed(("kept",))]
    assert [event.container.state for event in network.events(A, ContainerInspected)] == ["paused"]
