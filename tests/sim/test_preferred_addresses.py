"""Tests that a service with a position keeps its address on a named network, and starts even if it cannot."""

from core.defaults import ENDPOINT
from core.ipam.slots import SLOT_SIZE
from sim.actions import Kill, Split, Start
from sim.faults.docker_plugin import StartPluginContainer, StopPluginContainer
from tests.unit.sim.watched import THREE, A, SimulatedNetwork


def three_hosts() -> SimulatedNetwork:
    network = SimulatedNetwork(THREE, universe="10.32.0.0/12", kernels=True)
    network.wait(5_000)
    return network


def start(network: SimulatedNetwork, name: str, position: int) -> str:
    assert network.perform(StartPluginContainer(A, name, network="shop", position=position)) == [True]
    network.wait(9_000)
    (user,) = (user for user in network.simulation.expected.users[A].values() if user.endpoint == ENDPOINT + name)
    return user.addresses[0]


def test_addresses_survive_a_restart_another_order_and_further_slots() -> None:
    network, positions = three_hosts(), (1, 2, SLOT_SIZE + 1, 2 * SLOT_SIZE + 1)
    before = {position: start(network, f"old{position}", position) for position in positions}
    network.perform(*(StopPluginContainer(A, f"old{position}") for position in positions))
    network.wait(2_000)
    network.perform(Kill(A), Start(A))
    network.wait(5_000)
    start(network, "other", 0)
    assert {position: start(network, f"new{position}", position) for position in reversed(positions)} == before


def test_a_position_that_is_taken_or_out_of_reach_gets_another_address() -> None:
    network = three_hosts()
    first = start(network, "first", 1)
    network.perform(Split((A,)))
    others = [start(network, f"n{position}", position) for position in (1, 4 * SLOT_SIZE, 10**6)]
    assert len({first, *others}) == 4
