"""Tests the event loop of the simulated world."""

import pytest

from core.events import ContainerMissing
from core.replica import Replica
from sim.actions import Attach
from sim.world.world import World
from tests.unit.sim.watched import ONE, A, SimulatedNetwork


def test_callbacks_run_in_order_of_time_and_then_of_scheduling() -> None:
    world, calls = World("1", (), Replica), []
    for name, delay_us in (("late", 21), ("z", 20), ("a", 20), ("early", 10)):
        world.schedule(delay_us, lambda name=name: calls.append((name, world.now_us)))
    world.run(20)
    assert calls == [("early", 10), ("z", 20), ("a", 20)]


def test_event_for_a_crashed_agent_does_not_reach_its_successor() -> None:
    network = SimulatedNetwork(ONE, kernels=False)
    world, host = network.world, network.world.hosts[A]
    world.later(host, 1_000, ContainerMissing("before"))
    world.crash(host, power=False)
    world.start(host)
    world.later(host, 1_000, ContainerMissing("after"))
    network.wait(10)
    assert network.events(A, ContainerMissing) == [ContainerMissing("after")]


@pytest.mark.parametrize("power", [False, True])
def test_containers_and_kernel_objects_survive_a_crash_but_not_a_power_failure(power: bool) -> None:
    network = SimulatedNetwork(ONE)
    network.perform(Attach(A, "c1"))
    network.wait(1_000)
    host = network.world.hosts[A]
    network.world.crash(host, power=power)
    assert (bool(host.netns), bool(host.kernel.using("10.32.0.1"))) == (not power, not power)
