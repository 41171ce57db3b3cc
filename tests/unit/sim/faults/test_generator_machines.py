"""Tests that the simulator generates, applies and clears each kind of machine and disk fault."""

import random

import pytest

from sim.actions import (
    Action,
    CrashBetweenEffects,
    CutPower,
    DriftClock,
    FillDisk,
    FreeDiskSpace,
    Kill,
    MountReadOnly,
    MountWritable,
    Pause,
    RestartDnsServer,
    SlowDisk,
    Start,
    StepClock,
    Upgrade,
)
from sim.faults.generator import GeneratorContext, Schedule
from sim.faults.injection import GENERATORS, INITIAL_GENERATORS
from sim.world.names import NEXT, TODAY
from tests.unit.sim.watched import THREE, SimulatedNetwork, generated_actions


@pytest.mark.parametrize(
    ("kind", "actions"),
    [
        ("kills", (Kill, Start)),
        ("power", (CutPower, Start)),
        ("gaps", (CrashBetweenEffects, Start)),
        ("upgrades", (Upgrade, Start)),
        ("pauses", (Pause,)),
        ("name-server", (RestartDnsServer,)),
        ("disk", (FillDisk, FreeDiskSpace)),
        ("slow-disk", (SlowDisk,)),
        ("read-only", (MountReadOnly, MountWritable, Start)),
        ("clocks", (StepClock,)),
        ("drift", (DriftClock,)),
    ],
)
def test_each_machine_fault_generator_produces_only_its_own_actions(
    kind: str, actions: tuple[type[Action], ...]
) -> None:
    applied = generated_actions(GENERATORS[kind])
    assert len(applied) > 10
    assert {type(item) for item in applied} <= set(actions)
    assert actions[0] in {type(item) for item in applied}


def test_hosts_are_upgraded_and_downgraded() -> None:
    releases = {item.release for item in generated_actions(GENERATORS["upgrades"]) if isinstance(item, Upgrade)}
    assert releases == {TODAY, NEXT}


def test_generated_pauses_are_both_shorter_and_longer_than_peer_timeouts() -> None:
    lengths = [item.for_ms for item in generated_actions(GENERATORS["pauses"]) if isinstance(item, Pause)]
    assert min(lengths) < 5_000
    assert max(lengths) > 30_000


def test_generated_clock_steps_exceed_an_hour_in_both_directions() -> None:
    steps = [item.by_ms for item in generated_actions(GENERATORS["clocks"]) if isinstance(item, StepClock)]
    assert min(steps) < -3_600_000
    assert max(steps) > 3_600_000


def test_each_host_gets_a_different_initial_clock_drift() -> None:
    network = SimulatedNetwork(THREE)
    initial = list(INITIAL_GENERATORS["drift"](GeneratorContext(network.simulation, Schedule(), random.Random(1))))
    assert len({item.ppm for item in initial if isinstance(item, DriftClock)}) == len(THREE)
