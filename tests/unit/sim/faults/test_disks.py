"""Tests that simulated disk faults are generated, and act like real ones."""

import random

from core.events import LinkDown, Persisted, PersistFailed
from sim.actions import (
    AllocateAddresses,
    BackUp,
    CutPower,
    IgnoreFsync,
    Kill,
    MountReadOnly,
    MountWritable,
    SlowDisk,
    Start,
)
from sim.faults.disks import lying_disks
from sim.faults.generator import GeneratorContext, Schedule
from sim.faults.injection import GENERATORS, INITIAL_GENERATORS
from tests.unit.sim.faults.responses import responses
from tests.unit.sim.watched import THREE, A, B, SimulatedNetwork, generated_actions


def test_slow_disk_delays_and_batches_responses_without_closing_connections() -> None:
    network = SimulatedNetwork()
    network.perform(SlowDisk(A, 4_000))
    network.clear_history()
    network.perform(AllocateAddresses(A, ("x", "y", "z")))
    network.wait(30_000)
    times = [at_ms for at_ms, _ in responses(network, A)]
    assert len(times) == 3
    assert times[-1] > 1_200
    assert len(set(times)) < 3, "queued commits share a transaction"
    assert not network.events(A, LinkDown)


def test_read_only_disk_fails_commits_and_prevents_agent_startup() -> None:
    network = SimulatedNetwork()
    network.perform(MountReadOnly(A), AllocateAddresses(A, ("x",)))
    network.wait(1_000)
    assert network.events(A, PersistFailed)[0].reason == "attempt to write a readonly database"
    assert "readonly" in responses(network, A)[0][1]
    assert network.perform(Kill(A), Start(A), MountWritable(A), Start(A)) == [True, False, True, True]
    network.settle()


def test_lying_fsync_fault_is_skipped_unless_the_scenario_allows_it() -> None:
    assert SimulatedNetwork().perform(IgnoreFsync(A, True)) == [False]


def test_host_that_lost_writes_to_a_lying_fsync_converges_with_its_peers() -> None:
    lost = 0
    for seed in range(8):
        network = SimulatedNetwork(THREE, seed=str(seed), allow=("lying-fsync",))
        network.perform(IgnoreFsync(B, True))
        for number in range(5):
            network.perform(AllocateAddresses(B, (f"c{number}",)))
            network.wait(300)
        before = network.world.hosts[B].disk.synced.copy()
        assert len(network.events(B, Persisted)) > 5
        network.perform(CutPower(B))
        lost += network.world.hosts[B].disk.synced != before
        network.wait(100)
        assert network.perform(Start(B)) == [True]
        network.wait(30_000)
        network.settle()
        assert network.are_equal()
    assert lost > 4


def test_slow_disk_generator_also_clears_the_fault() -> None:
    assert any(isinstance(item, SlowDisk) and not item.by_ms for item in generated_actions(GENERATORS["slow-disk"]))


def test_rollback_generator_schedules_backups() -> None:
    network, schedule = SimulatedNetwork(THREE), Schedule()
    assert list(INITIAL_GENERATORS["rollbacks"](GeneratorContext(network.simulation, schedule, random.Random(1)))) == []
    assert any(isinstance(action, BackUp) for action in schedule.take())


def test_lying_disk_generator_toggles_fake_fsync_and_cuts_the_power() -> None:
    applied = generated_actions(lying_disks, allow=("lying-fsync",))
    assert {type(item) for item in applied} >= {IgnoreFsync, CutPower}
    assert {item.is_lying for item in applied if isinstance(item, IgnoreFsync)} == {True, False}
