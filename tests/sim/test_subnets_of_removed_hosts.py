"""Tests that the containers of a removed host no longer decide the subnets of named networks."""

from core.types import Subnet, subnet_of
from sim.actions import CutPower, RemovePeers, SetNetworkRange
from tests.sim.named_networks import COLLIDING, SHOP, Network
from tests.unit.sim.watched import A, B, C

NEW_RANGE = "10.144.0.0/12"


def remove_the_only_host_of_shop(network: Network) -> Subnet:
    """Return the subnet that the network had."""
    network.start(C, SHOP)
    (subnet,) = network.subnets(SHOP)
    network.perform(CutPower(C))
    network.wait(70_000)
    network.perform(RemovePeers(A, (C,), force=False))
    network.wait(20_000)
    return subnet


def test_another_network_can_take_the_subnet() -> None:
    network = Network()
    subnet = remove_the_only_host_of_shop(network)
    network.start(A, COLLIDING)
    assert network.subnets(COLLIDING) == {subnet}


def test_the_network_itself_moves_to_a_new_range() -> None:
    network = Network()
    old = remove_the_only_host_of_shop(network)
    network.perform(SetNetworkRange(A, NEW_RANGE), SetNetworkRange(B, NEW_RANGE))
    network.wait(20_000)
    network.start(A, SHOP)
    assert [subnet.lo in subnet_of(NEW_RANGE) for subnet in network.subnets(SHOP) - {old}] == [True]
