"""Tests that the simulator detects a kernel that forwards what a policy denies (invariant I17)."""

from core.kernel.policy_objects import PolicyPort
from sim.actions import ApplyPolicy, Attach
from sim.checks.policies import PolicyChecks
from tests.unit.sim.agents import running
from tests.unit.sim.watched import ONE, A, SimulatedNetwork


def test_lost_policy_blocks_convergence() -> None:
    network = SimulatedNetwork(ONE)
    network.perform(Attach(A, "c1"), Attach(A, "c2"), ApplyPolicy(A, 1, 0))
    network.wait(2_000)
    checks, kernel = PolicyChecks(network.simulation), network.world.hosts[A].kernel
    assert list(checks.unfinished(running(network))) == []
    kernel.lose(next(item for item in kernel.observe() if isinstance(item, PolicyPort) and item.container == "c1"))
    assert "I17: c1 allows traffic from 10.32.0.2 on 6/80 at a" in checks.unfinished(running(network))
