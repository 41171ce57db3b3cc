"""Tests that packet loss affects simulated containers, and that only total loss changes routes."""

import pytest

from core.kernel.objects import FASTDP, SLEEVE
from sim.actions import Attach, ImpairLink, LosePackets, Reset
from sim.checks.expectations import lines_of
from sim.world.packets import PacketTrace
from tests.unit.sim.watched import THREE, A, B, C, SimulatedNetwork


def web_and_db(*blocked: str) -> SimulatedNetwork:
    network = SimulatedNetwork(THREE, kernels=True)
    for transport in blocked:
        network.world.network.block(A, B, transport)
        network.world.network.block(B, A, transport)
    network.perform(Attach(A, "web"), Attach(B, "db"))
    network.wait(20_000)
    return network


def send_to_db(network: SimulatedNetwork) -> PacketTrace:
    traffic, hosts = network.world.traffic, network.world.hosts
    return traffic.send(hosts[A], traffic.plugs(hosts[A])[0], traffic.plugs(hosts[B])[0].mac)


def web_reaches_db(network: SimulatedNetwork) -> bool:
    return "web -> db" in lines_of(network.simulation, network.world.hosts[A], "reaches")


@pytest.mark.parametrize(("blocked", "share"), [((), 0.7), ((FASTDP,), 0.7), ((FASTDP, SLEEVE), 1)])
def test_partial_loss_drops_frames_over_udp_and_changes_no_route(blocked: tuple[str, ...], share: float) -> None:
    network = web_and_db(*blocked)
    network.perform(ImpairLink(A, B, 30, 0, 0))
    network.wait(15_000)
    assert web_reaches_db(network)
    delivered = [trace for _ in range(500) if (trace := send_to_db(network)).copies]
    assert len(delivered) / 500 == pytest.approx(share, abs=0.08)
    assert {trace.hops for trace in delivered} == {((A, B),)}


def test_total_loss_in_one_direction_moves_traffic_to_a_relay() -> None:
    network = web_and_db()
    network.perform(ImpairLink(A, B, 100, 0, 0))
    assert not web_reaches_db(network)
    network.wait(10_000)
    assert web_reaches_db(network)
    assert send_to_db(network).hops == ((A, C), (C, B))


def test_total_loss_closes_all_paths_until_it_ends() -> None:
    network = web_and_db()
    network.perform(LosePackets(100))
    network.wait(60_000)
    assert (web_reaches_db(network), network.links(A)) == (False, 0)
    network.perform(LosePackets(0))
    network.wait(35_000)
    assert (web_reaches_db(network), network.links(A)) == (True, 2)


def test_almost_total_loss_fails_pings_and_violates_no_invariant() -> None:
    network = web_and_db()
    network.perform(LosePackets(99))
    assert not web_reaches_db(network)
    network.perform(Reset(A, B), Reset(A, C))
    network.wait(90_000)
    network.settle()
