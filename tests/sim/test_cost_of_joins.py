"""Checks how many messages hosts cause by joining a simulated full mesh. Times are virtual."""

import pytest

from sim.large_network import LargeNetwork

pytestmark = pytest.mark.system
SIZE, JOINS = 20, 4


def test_sequential_joins_cause_a_bounded_number_of_gossip_messages() -> None:
    network = LargeNetwork(SIZE)
    for host in network.world.hosts:
        if host.index == SIZE - JOINS:
            metrics = network.observe()
        network.world.start(host)
        network.wait(1)
    network.converge(10)
    network.wait(5)
    pairs = SIZE * (SIZE - 1)
    assert metrics.messages["Deltas"] <= JOINS * pairs, "each host sends its new link to each other host once"
    assert metrics.messages["Have"] <= JOINS * pairs / 2
