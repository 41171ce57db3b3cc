"""Tests that the link with the lowest MTU sets the MTU of a whole simulated network, while its host is present."""

import random
from dataclasses import replace

import pytest

from core.events import UnderlayChanged
from core.health.problems import Problem
from core.kernel.objects import ContainerVeth
from core.mesh.transports.underlay_and_mtu import MTU_RAISE_DELAY_MS
from core.replica import Replica
from core.views.problem_list import all_problems
from sim.actions import Attach, HostIndex, Kill, Start, StartPluginContainer
from tests.unit.sim.watched import THREE, A, B, C, SimulatedNetwork


def test_container_mtu_follows_the_lowest_link_mtu_and_rises_after_a_delay() -> None:
    network = SimulatedNetwork(THREE)
    hosts = network.world.hosts

    def mtus_after(for_ms: int) -> list[int]:
        network.wait(for_ms)
        return [item.mtu for host in hosts for item in host.kernel.observe() if isinstance(item, ContainerVeth)]

    network.perform(Attach(A, "web"), Attach(B, "db"))
    assert mtus_after(10_000) == [1376, 1376]
    for index, mtu_max in ((A, 1376), (B, 1376), (C, 1156)):
        hosts[index].config = replace(hosts[index].config, learns_mtu=True)
        network.perform(Kill(index), Start(index))
        network.world.apply(hosts[index], UnderlayChanged((), mtu_max))
    assert mtus_after(20_000) == [1156, 1156]
    network.perform(Kill(C))
    assert mtus_after(MTU_RAISE_DELAY_MS // 2) == [1156, 1156]
    assert mtus_after(3 * MTU_RAISE_DELAY_MS) == [1376, 1376]
    network.settle()


def restart_with_link(network: SimulatedNetwork, index: HostIndex, mtu_max: int) -> None:
    host = network.world.hosts[index]
    host.config = replace(host.config, learns_mtu=True)
    network.perform(Kill(index), Start(index))
    network.world.apply(host, UnderlayChanged((), mtu_max))


def mtu_warnings(network: SimulatedNetwork, index: HostIndex) -> list[str]:
    host = network.world.hosts[index]
    assert isinstance(host.replica, Replica)
    snapshot = host.replica.snapshot(host.clock.at(network.world.now_us))
    problems = all_problems(snapshot.status, snapshot.facts)
    return [problem.result.partition(":")[0] for problem in problems if problem.kind is Problem.CONTAINER_MTU]


@pytest.mark.parametrize("seed", range(2))
def test_docker_containers_follow_the_lowest_link_mtu_unless_they_have_set_their_own(seed: int) -> None:
    network, entropy, own_mtu = SimulatedNetwork(THREE), random.Random(seed), 1300
    kernel = network.world.hosts[A].kernel
    for index in (A, B, C):
        restart_with_link(network, index, 8876)
    network.wait(10_000)
    for name in ("follows", "own"):
        network.perform(StartPluginContainer(A, name))
        network.wait(2_000)
    follows, own = kernel.mtus
    kernel.set_container_mtu(own, own_mtu)
    for lowest in entropy.sample((1156, 1296, own_mtu, 1376, 8876), 5):
        is_stopped = entropy.random() < 0.5
        network.perform(*[Kill(A)] * is_stopped)
        restart_with_link(network, C, lowest)
        if is_stopped:
            network.wait(10_000)
            restart_with_link(network, A, 8876)
        network.wait(3 * MTU_RAISE_DELAY_MS)
        assert (kernel.mtus[follows].host, kernel.mtus[follows].container) == (lowest, lowest)
        assert (kernel.mtus[own].host, kernel.mtus[own].container) == (max(lowest, own_mtu), own_mtu)
        warning = f"the MTU is {own_mtu} in own, but {lowest} on the network"
        assert mtu_warnings(network, A) == [warning] * (lowest != own_mtu)
    network.settle()
