"""Tests the simulated `weave set-password`."""

from sim.actions import Kill
from sim.faults.passwords import SetPassword
from tests.unit.sim.watched import ONE, A, SimulatedNetwork


def test_agent_is_replaced_by_one_with_both_passwords() -> None:
    network = SimulatedNetwork(ONE, kernels=False)
    host = network.world.hosts[A]
    before = host.replica
    assert network.perform(SetPassword(A, "new", "none")) == [True]
    assert host.replica is not before
    assert (host.keys, host.replica.config.accepts_none) == ((b"new", None), True)


def test_change_is_skipped_without_a_new_password_or_a_running_agent() -> None:
    network = SimulatedNetwork(ONE, kernels=False)
    assert network.perform(SetPassword(A, ""), SetPassword(A, "same", "same")) == [False, False]
    assert network.perform(Kill(A), SetPassword(A, "new")) == [True, False]
