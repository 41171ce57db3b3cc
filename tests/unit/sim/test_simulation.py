"""Tests that the simulator skips actions that are inapplicable or outside the guarantees that it checks."""

from sim.actions import Attach, Detach, Kill, ResetHost, Start, Wipe
from sim.faults.injection import end_faults
from tests.unit.sim.watched import ONE, THREE, A, B, C, SimulatedNetwork


def test_only_one_host_at_a_time_may_lose_its_journal() -> None:
    network = SimulatedNetwork(THREE)
    assert network.perform(ResetHost(B)) == [True]
    assert network.perform(Wipe(C), ResetHost(C)) == [False, False], "B is about to lose its journal"
    network.wait(10_000)
    assert network.world.hosts[B].replica is None, "it has been reset"
    assert network.perform(Wipe(C), Start(B)) == [False, True]
    network.wait(30_000)
    assert network.perform(Wipe(C)) == [True]


def test_inapplicable_actions_are_skipped_and_not_counted() -> None:
    network = SimulatedNetwork(ONE)
    assert network.perform(Start(A)) == [False], "the agent is already running"
    assert network.perform(Detach(A, "nobody")) == [False]
    assert network.perform(Attach(A, "web")) == [True]
    assert network.perform(Attach(A, "web")) == [False], "the name is taken"
    assert network.perform(Kill(A)) == [True]
    assert network.perform(Kill(A)) == [False], "the agent is already down"
    assert network.simulation.done == {"attach": 1, "kill": 1}


def test_stopped_hosts_are_started_when_the_fault_phase_ends() -> None:
    network = SimulatedNetwork(ONE)
    network.perform(Kill(A))
    end_faults(network.simulation)
    assert network.world.hosts[A].replica is not None
