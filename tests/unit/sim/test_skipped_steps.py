"""Tests the reasons that a report gives for skipped steps."""

import pytest

from sim import actions as do
from sim.action import Action
from sim.skipped_steps import why_skipped
from tests.unit.sim.watched import THREE, A, B, C, SimulatedNetwork


@pytest.fixture(scope="module")
def network() -> SimulatedNetwork:
    """The host a has the containers `web` and `new`, which is being attached, and the agent of c is down."""
    network = SimulatedNetwork(THREE)
    network.perform(do.Attach(A, "web"))
    network.wait(3_000)
    network.perform(do.Kill(C), do.Attach(A, "new"))
    return network


@pytest.mark.parametrize(
    ("action", "reason"),
    [
        (do.Attach(A, "db", "10.32.0.9/24"), "10.32.0.9/24 is inside the allocation range; use an address outside it"),
        (do.Attach(A, "web", "net:10.32.0.0/25"), "web exists already"),
        (do.Attach(C, "db"), "the agent of c is down"),
        (do.Kill(C), "the agent of c is down"),
        (do.ExitContainer(C, "web"), "c has no container web"),
        (do.Detach(A, "new"), "an earlier request for new has no response yet"),
        (do.RemovePeers(A, (B,), False), "it requires other hosts that are powered off, or 'false-death' in 'allow'"),
        (do.Start(A), "it requires an agent that is down"),
        (do.Cut(A, A), "it would change nothing, or one of its values is invalid"),
    ],
)
def test_skipped_step_has_a_reason(network: SimulatedNetwork, action: Action, reason: str) -> None:
    assert not network.simulation.apply(action)
    assert why_skipped(network.simulation, action).startswith(reason)
