"""Tests the simulated shutdown and suspension of machines."""

import pytest

from sim.faults.ephemeral import ShutDown, Suspend
from sim.scenario import HostSpec
from tests.unit.sim.watched import A, B, SimulatedNetwork

HOSTS = (HostSpec("a"), HostSpec("b", (A,), ephemeral_ms=300_000))


def test_only_an_ephemeral_host_delays_its_shutdown_to_hand_its_addresses_back() -> None:
    network = SimulatedNetwork(HOSTS, kernels=False)
    permanent, ephemeral = network.world.hosts
    network.wait(5_000)
    network.perform(ShutDown(B))
    assert not ephemeral.is_powered_off
    network.wait(2_000)
    assert ephemeral.is_powered_off
    assert network.simulation.expected.replies[B][-1].startswith("shut-down: handed")
    assert network.perform(ShutDown(A), ShutDown(A)) == [True, False]
    assert permanent.is_powered_off


def test_suspension_stops_the_monotonic_clock_but_not_the_wall_clock() -> None:
    network = SimulatedNetwork(HOSTS, kernels=False)
    clock = network.world.hosts[B].clock
    before = clock.at(network.world.now_us)
    assert network.perform(Suspend(B, 20_000), Suspend(B, 20_000)) == [True, False]
    network.wait(21_000)
    after = clock.at(network.world.now_us)
    assert (after.mono_ms - before.mono_ms, after.wall_ms - before.wall_ms) == pytest.approx((1_000, 21_000), rel=0.05)
