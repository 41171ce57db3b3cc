"""Tests the simulated replacement of machines, and the removal of dead ones."""

from __future__ import annotations

from sim.actions import CutPower, Kill, Start
from sim.faults.ageing import RemoveDead, ReplaceMachine
from sim.scenario import HostSpec
from sim.world.names import SECOND_NAMES, peer_name
from tests.unit.sim.watched import A, B, SimulatedNetwork

HOSTS = (HostSpec("a"), HostSpec("b", (A,), ephemeral_ms=300_000))


def test_only_an_ephemeral_machine_is_replaced_and_no_peer_name_is_reused() -> None:
    network = SimulatedNetwork(HOSTS, kernels=False)
    assert network.perform(ReplaceMachine(A, 1), ReplaceMachine(B, 0)) == [False, False]
    assert network.perform(ReplaceMachine(B, 1), ReplaceMachine(B, 2), ReplaceMachine(B, 1)) == [True, True, False]
    assert network.world.hosts[B].config.peer == peer_name(SECOND_NAMES + 2)


def test_host_is_declared_dead_only_if_its_machine_is_off() -> None:
    network = SimulatedNetwork(HOSTS, kernels=False)
    assert network.perform(Kill(B), RemoveDead(A)) == [True, False]
    assert network.perform(Start(B), CutPower(B), RemoveDead(A)) == [True, True, True]
    assert list(network.simulation.called_dead) == [peer_name(B)]
