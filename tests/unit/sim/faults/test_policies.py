"""Tests the simulated `weave policy` commands."""

from __future__ import annotations

from sim.actions import AllocateAddresses, Attach
from sim.faults.policies import SPECS, ApplyPolicy, LabelContainer, RemovePolicy
from tests.unit.sim.watched import ONE, A, SimulatedNetwork


def test_agent_accepts_every_sample_policy_and_its_removal() -> None:
    network = SimulatedNetwork(ONE)
    for number in range(len(SPECS)):
        for action in (ApplyPolicy(A, number, number), RemovePolicy(A, number)):
            network.perform(action)
            network.wait(500)
    assert network.simulation.expected.done == {"operate": 2 * len(SPECS)}


def test_only_an_attached_container_is_labelled() -> None:
    network = SimulatedNetwork(ONE)
    network.perform(Attach(A, "attached"), AllocateAddresses(A, ("bare",)))
    labellings = (LabelContainer(A, name, "app=a") for name in ("attached", "bare", "unknown"))
    assert network.perform(*labellings) == [True, False, False]
