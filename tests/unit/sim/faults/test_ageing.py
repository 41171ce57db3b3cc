"""Tests the simulated replacement of machines, and the removal of dead ones."""

from sim.actions import AllocateAddresses, CutPower, Heal, Kill, Split, Start
from sim.faults.ageing import RemoveDead, ReplaceMachine
from sim.scenario import HostSpec
from sim.world.names import SECOND_NAMES, peer_name
from tests.unit.sim.watched import A, B, C, SimulatedNetwork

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


def test_machine_with_the_only_copy_of_the_last_facts_of_a_reset_host_is_not_replaced() -> None:
    network = SimulatedNetwork((*HOSTS, HostSpec("c", (A, B), ephemeral_ms=300_000)), kernels=False)
    network.wait(30_000)
    network.perform(AllocateAddresses(C, ("web",)))
    network.wait(5_000)
    network.perform(Split((A,)), AllocateAddresses(C, ("db",)))
    network.wait(5_000)
    network.perform(CutPower(C))
    network.world.hosts[C].disk.wipe()
    assert network.perform(ReplaceMachine(B, 1), Heal()) == [False, True]
    network.wait(10_000)
    assert network.perform(ReplaceMachine(B, 1)) == [True]
