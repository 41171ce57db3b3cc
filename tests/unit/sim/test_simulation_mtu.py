"""Tests that the link with the lowest MTU sets the MTU of a whole simulated network, while its host is present."""

from __future__ import annotations

from dataclasses import replace

from core.events import UnderlayChanged
from core.kernel.objects import ContainerVeth
from core.mesh.transports.underlay_and_mtu import MTU_RAISE_DELAY_MS
from sim.actions import Attach, Kill, Start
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
