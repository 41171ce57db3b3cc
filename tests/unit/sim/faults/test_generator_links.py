"""Tests that the simulator generates, applies and clears each kind of network fault."""

import random

import pytest

from sim.actions import (
    Action,
    BlackHole,
    Corrupt,
    Delay,
    ImpairLink,
    MakeHalfOpen,
    StallLink,
    Throttle,
)
from sim.faults.generator import GeneratorContext, Schedule
from sim.faults.injection import GENERATORS, INITIAL_GENERATORS
from tests.unit.sim.watched import THREE, SimulatedNetwork, generated_actions


@pytest.mark.parametrize(
    ("kind", "action"),
    [
        ("distances", Delay),
        ("noise", ImpairLink),
        ("slow-lines", Throttle),
        ("clogs", StallLink),
        ("garbage", Corrupt),
        ("black-holes", BlackHole),
        ("half-open", MakeHalfOpen),
    ],
)
def test_each_link_fault_generator_produces_only_its_own_action(kind: str, action: type[Action]) -> None:
    applied = generated_actions(GENERATORS[kind])
    assert len(applied) > 10
    assert {type(item) for item in applied} == {action}


@pytest.mark.parametrize("kind", ["noise", "slow-lines", "garbage", "black-holes"])
def test_link_fault_generators_also_clear_their_faults(kind: str) -> None:
    clears_fault = {
        "noise": lambda item: isinstance(item, ImpairLink) and not item.loss_percent + item.repeat_percent,
        "slow-lines": lambda item: isinstance(item, Throttle) and not item.bytes_per_s,
        "garbage": lambda item: isinstance(item, Corrupt) and not item.percent,
        "black-holes": lambda item: isinstance(item, BlackHole) and not item.size_max,
    }
    assert any(clears_fault[kind](item) for item in generated_actions(GENERATORS[kind]))


def test_each_link_direction_gets_a_different_initial_latency() -> None:
    network = SimulatedNetwork(THREE)
    context = GeneratorContext(network.simulation, Schedule(), random.Random(1))
    initial = list(INITIAL_GENERATORS["distances"](context))
    assert len(initial) == len({(item.source, item.target) for item in initial if isinstance(item, Delay)}) == 6
    assert len({item.least_us for item in initial if isinstance(item, Delay)}) == 6
