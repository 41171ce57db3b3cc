"""Tests when the simulator tolerates duplicate addresses: only if a host allocated before it learned of its removal."""

from sim.actions import AllocateAddresses, CutPower, Heal, RemovePeers, SlowDisk, Split, Start
from tests.unit.sim.watched import THREE, A, C, SimulatedNetwork

SLOW_MS = 60_000


def test_duplicate_is_tolerated_only_if_allocated_before_the_host_learned_of_its_removal() -> None:
    network = SimulatedNetwork(THREE, kernels=False)
    expected, duplicates = network.simulation.expected, network.run.checks._duplicates
    network.perform(CutPower(C))
    network.wait(60_000)
    network.perform(RemovePeers(A, (C,), False))
    network.wait(5_000)
    assert expected.done["remove"] == 1
    network.perform(Split((C,)), Start(C))
    network.wait(30_000)
    network.perform(SlowDisk(C, SLOW_MS), AllocateAddresses(C, ("early",)), Heal())
    while duplicates.is_unaware(network.world.hosts[C]):
        network.wait(100)
    assert not expected.users[C]["early"].addresses, "the host learned of its removal before it responded"
    network.wait(SLOW_MS)
    (address,) = expected.users[C]["early"].addresses
    assert address in expected.allowed_duplicates
    network.perform(SlowDisk(C, 0), AllocateAddresses(C, ("late",)))
    network.wait(60_000)
    (address,) = expected.users[C]["late"].addresses
    assert address not in expected.allowed_duplicates
