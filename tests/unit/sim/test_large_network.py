"""Tests the static mesh topology and the convergence check of the large-network simulation."""

import random

import pytest

from core.mesh.routing.routing import Graph
from core.types import PeerName
from sim.large_network import LargeNetwork, static_mesh
from sim.world.names import peer_name


@pytest.mark.parametrize("size", [2, 3, 7, 50])
def test_each_half_of_the_static_mesh_is_connected_on_its_own(size: int) -> None:
    for number in range(20):
        dials = static_mesh(size, 2, random.Random(number))
        assert all(len(targets) <= 2 and all(other < index for other in targets) for index, targets in enumerate(dials))
        for half in (0, 1):
            members = [index for index in range(size) if index % 2 == half]
            names = [PeerName(peer_name(index)) for index in members]
            links = [
                (peer_name(index), peer_name(other)) for index in members for other in dials[index] if other in members
            ]
            assert len(Graph.of(names, links).reachable(names[0])) == len(members)


def test_convergence_requires_all_hosts_running_reachable_and_in_sync() -> None:
    network = LargeNetwork(4, static_links=3)
    assert not network.is_converged(), "no host is running"
    network.start_in_turn()
    assert network.is_converged()
    assert len(network.running) == 4
    network.split()
    network.write(network.observe(), 4, seconds=1)
    assert not network.is_converged()
    with pytest.raises(AssertionError, match="have not converged within 1 s"):
        network.converge(1)
    network.world.network.heal()
    network.converge()


def test_large_network_run_is_determined_by_its_seed() -> None:
    def outcome(seed: str) -> tuple[object, ...]:
        network = LargeNetwork(6, static_links=3, seed=seed)
        network.start_in_turn()
        metrics = network.observe()
        network.write(metrics, 5, seconds=1)
        return (
            network.converge(),
            dict(metrics.messages),
            list(metrics.delays_us),
            network.running[0][1].store.digest.root,
        )

    assert outcome("one") == outcome("one")
    assert outcome("one") != outcome("two")
