"""Tests the warning about a permanent host that fails before it has run a container."""

import pytest

from core.health.problems import Problem
from core.types import Instant
from core.views.problem_list import all_problems
from sim.actions import Attach, CutPower, HostIndex, RemovePeers, Start
from tests.sim.turnover import Network

H0, H1, SPARE = map(HostIndex, range(3))


def unreachable(network: Network) -> list[str]:
    """Return the hosts that the first two hosts warn about."""
    replicas = map(network.replica, (H0, H1))
    problems = (item for host in replicas for item in all_problems(host.describe(Instant(0, 0)), host.facts))
    return [item.subject for item in problems if item.kind == Problem.PEER_UNREACHABLE]


@pytest.mark.parametrize("has_ring", [True, False])
def test_warning_lasts_until_the_host_is_removed_and_it_can_rejoin(has_ring: bool) -> None:
    """Hosts with an explicit count form no ring until an address is requested."""
    network = Network("ppP", kernels=True, default_init=has_ring)
    if has_ring:
        network.do(Attach(H0, "first"))
    for _ in range(2):
        network.do(Start(SPARE), then_s=10)
        assert unreachable(network) == []
        network.do(CutPower(SPARE), then_s=150)
        assert unreachable(network) == ["h2", "h2"]
        network.do(RemovePeers(H0, (SPARE,), False))
        assert unreachable(network) == []
    assert (network.replica(H0).allocator.ring is not None) == has_ring
    network.do(Start(SPARE), then_s=10)
    network.do(Attach(SPARE, "late"), then_s=10)
    assert network.address(SPARE, "late")
