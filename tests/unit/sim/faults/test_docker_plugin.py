"""Tests the simulated containers on a Docker network."""

from core.kernel.objects import LibnetworkVeth
from sim.actions import (
    CutPower,
    DeleteKernelObject,
    Kill,
    RenamePluginContainer,
    RestartPluginContainer,
    SignalPluginContainer,
    Start,
    StartPluginContainer,
    StopPluginContainer,
)
from sim.faults.docker_plugin import changes, leftovers
from tests.unit.sim.watched import A, B, SimulatedNetwork, generated_actions


def running() -> SimulatedNetwork:
    network = SimulatedNetwork()
    assert network.perform(StartPluginContainer(A, "web")) == [True]
    network.wait(5_000)
    return network


def pairs(network: SimulatedNetwork) -> list[tuple[str, ...]]:
    return [item.addresses for item in network.world.hosts[A].kernel.observe() if isinstance(item, LibnetworkVeth)]


def test_container_gets_an_address_a_veth_pair_and_a_name_that_outlast_the_agent() -> None:
    network = running()
    network.perform(Kill(A), Start(A))
    network.wait(40_000)
    assert pairs(network) == [("10.32.0.1/24",)]
    assert "web.weave.local." in network.world.hosts[B].served


def test_endpoint_id_is_not_used_again() -> None:
    network = running()
    assert network.perform(StopPluginContainer(A, "web"), StartPluginContainer(A, "web")) == [True, False]
    assert pairs(network) == []


def test_container_restarts_with_a_new_endpoint_until_it_is_removed() -> None:
    network, restart = running(), RestartPluginContainer(A, "web")
    for count, before in enumerate(((), (CutPower(A), Start(A)), (StopPluginContainer(A, "web", is_kept=True),)), 1):
        assert all(network.perform(*before, restart))
        network.wait(15_000)
        assert list(network.simulation.expected.users[A]) == [f"docker-web-r{count}"]
        assert len(pairs(network)) == 1
        assert "web.weave.local." in network.world.hosts[B].served
    assert network.perform(StopPluginContainer(A, "web"), restart) == [True, False]


def test_sweep_releases_the_address_after_a_power_failure() -> None:
    network = running()
    network.perform(CutPower(A), Start(A))
    network.wait(1_000)
    assert leftovers(network.simulation, network.world.hosts[A]) == ([], ["docker-web"])
    network.wait(10_000)
    assert leftovers(network.simulation, network.world.hosts[A]) == ([], [])
    assert pairs(network) == []


def test_container_does_not_start_if_the_agent_exits_meanwhile() -> None:
    network = SimulatedNetwork()
    network.perform(StartPluginContainer(A, "web"), Kill(A), Start(A))
    network.settle()
    assert network.simulation.expected.users[A] == {}
    assert pairs(network) == []


def test_deleted_veth_pair_is_not_recreated() -> None:
    network = running()
    assert network.perform(DeleteKernelObject(A, "pair endpoint-web ethwe")) == [True]
    network.wait(1_000)
    assert pairs(network) == []
    assert "web.weave.local." not in network.world.hosts[B].served


def test_generator_starts_and_stops_containers() -> None:
    assert {type(action) for action in generated_actions(changes)} == {
        RenamePluginContainer,
        SignalPluginContainer,
        StartPluginContainer,
        StopPluginContainer,
    }
