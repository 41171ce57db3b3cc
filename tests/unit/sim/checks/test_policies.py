"""Tests that the simulator detects a kernel that forwards what a policy denies (invariant I17)."""

from __future__ import annotations

import pytest

from core.kernel.policy_objects import PolicyPort
from sim.actions import ApplyPolicy, Attach
from sim.checks.policies import CHECK_US, LASTS_US, PolicyChecks
from sim.expected.state import Violation
from tests.unit.sim.agents import running
from tests.unit.sim.watched import ONE, A, SimulatedNetwork


def test_lost_policy_blocks_convergence_at_once_and_violates_i17_if_it_persists() -> None:
    network = SimulatedNetwork(ONE)
    network.perform(Attach(A, "c1"), Attach(A, "c2"), ApplyPolicy(A, 1, 0))
    network.wait(2_000)
    checks, kernel = PolicyChecks(network.simulation), network.world.hosts[A].kernel
    assert list(checks.unfinished(running(network))) == []
    kernel.lose(next(item for item in kernel.observe() if isinstance(item, PolicyPort) and item.container == "c1"))
    assert "I17: c1 allows traffic from 10.32.0.2 on 6/80 at a" in checks.unfinished(running(network))
    # Only the clock advances, so that the agent cannot repair the kernel.
    for step_us in (0, LASTS_US):
        network.world.now_us += step_us
        checks.snapshot()
    network.world.now_us += CHECK_US
    with pytest.raises(Violation, match="I17: c1 allows traffic"):
        checks.snapshot()
