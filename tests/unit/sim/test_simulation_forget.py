"""Tests that after `weave forget`, a restart separates hosts immediately, unless other targets still connect them."""

import pytest

from sim.actions import ForgetTarget, HostIndex, Kill, Start
from sim.scenario import HostSpec
from tests.unit.sim.watched import THREE, TWO, A, B, C, SimulatedNetwork


def next_hop_count(network: SimulatedNetwork, host: int) -> int:
    return len(network.world.hosts[host].replica.mesh.next_hops)


@pytest.mark.parametrize(
    ("hosts", "forgets", "stops", "remaining"),
    [(TWO, B, A, 0), (TWO, B, B, 0), ((*TWO, HostSpec("c", (A,))), C, C, 1), (THREE, C, C, 2), (THREE, C, A, 2)],
)
def test_link_is_held_only_while_connection_targets_still_join_its_ends(
    hosts: tuple[HostSpec, ...], forgets: HostIndex, stops: HostIndex, remaining: int
) -> None:
    network = SimulatedNetwork(hosts)
    others = [host for host in range(len(hosts)) if host != stops]
    for action in (ForgetTarget(forgets, A), Kill(stops)):
        network.wait(10_000)
        assert next_hop_count(network, stops) == len(others)
        assert network.perform(action) == [True]
    network.wait(2_000)
    assert [next_hop_count(network, host) for host in others] == [remaining] * len(others)


def test_forgotten_host_holds_no_link_after_it_restarts() -> None:
    network = SimulatedNetwork()
    for action in (ForgetTarget(B, A), Kill(A), Start(A)):
        network.wait(40_000)
        assert network.perform(action) == [True]
    network.wait(3_000)
    assert next_hop_count(network, A) == 0
