"""Tests when the simulator tolerates duplicate addresses: only if a host allocated before it learned of its removal."""

from __future__ import annotations

from sim.actions import CutPower, Heal, RemovePeers, SlowDisk, Split, Start, Take
from tests.unit.sim.watched import THREE, A, C, Watched

SLOW_MS = 60_000


def test_duplicate_is_tolerated_only_if_allocated_before_the_host_learned_of_its_removal() -> None:
    watched = Watched(THREE, kernels=False)
    expected, duplicates = watched.simulation.expected, watched.run.checks._duplicates
    watched.perform(CutPower(C))
    watched.wait(60_000)
    watched.perform(RemovePeers(A, (C,), False))
    watched.wait(5_000)
    assert expected.done["remove"] == 1
    watched.perform(Split((C,)), Start(C))
    watched.wait(30_000)
    watched.perform(SlowDisk(C, SLOW_MS), Take(C, ("early",)), Heal())
    while duplicates.is_unaware(watched.world.hosts[C]):
        watched.wait(100)
    assert not expected.users[C]["early"].addresses, "it has heard of it before it has answered"
    watched.wait(SLOW_MS)
    (address,) = expected.users[C]["early"].addresses
    assert address in expected.allowed_duplicates
    watched.perform(SlowDisk(C, 0), Take(C, ("late",)))
    watched.wait(60_000)
    (address,) = expected.users[C]["late"].addresses
    assert address not in expected.allowed_duplicates
