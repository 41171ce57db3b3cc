"""Tests that the simulator generates, applies and clears each kind of network fault."""

from __future__ import annotations

import random

import pytest

from sim.actions import (
    Action,
    BlackHole,
    Block,
    Clog,
    Corrupt,
    Delay,
    Disturb,
    ForgetIdle,
    RestartNat,
    Sever,
    Throttle,
    Unblock,
)
from sim.faults.generator import GeneratorContext, Schedule
from sim.faults.injection import GENERATORS, INITIAL_GENERATORS
from sim.scenario import HostSpec
from tests.unit.sim.watched import THREE, A, B, Watched, chosen

HIDDEN = (HostSpec("a"), HostSpec("b", (A,)), HostSpec("c", (A, B), behind_nat=True))


@pytest.mark.parametrize(
    ("kind", "action"),
    [
        ("distances", Delay),
        ("noise", Disturb),
        ("slow-lines", Throttle),
        ("clogs", Clog),
        ("garbage", Corrupt),
        ("black-holes", BlackHole),
        ("half-open", Sever),
    ],
)
def test_each_link_fault_generator_produces_only_its_own_action(kind: str, action: type[Action]) -> None:
    done = chosen(GENERATORS[kind])
    assert len(done) > 10
    assert {type(item) for item in done} == {action}


def test_firewall_generator_blocks_every_transport_and_also_unblocks() -> None:
    done = chosen(GENERATORS["firewalls"])
    assert {type(item) for item in done} == {Block, Unblock}
    assert {item.transport for item in done if isinstance(item, Block)} == {"fastdp", "sleeve", "stream"}


def test_nat_faults_are_generated_only_if_a_host_is_behind_a_nat() -> None:
    assert chosen(GENERATORS["nat"]) == []
    assert {type(item) for item in chosen(GENERATORS["nat"], HIDDEN)} == {ForgetIdle, RestartNat}


@pytest.mark.parametrize("kind", ["noise", "slow-lines", "garbage", "black-holes"])
def test_link_fault_generators_also_clear_their_faults(kind: str) -> None:
    ends = {
        "noise": lambda item: isinstance(item, Disturb) and not item.loss_percent + item.repeat_percent,
        "slow-lines": lambda item: isinstance(item, Throttle) and not item.bytes_per_s,
        "garbage": lambda item: isinstance(item, Corrupt) and not item.percent,
        "black-holes": lambda item: isinstance(item, BlackHole) and not item.size_max,
    }
    assert any(ends[kind](item) for item in chosen(GENERATORS[kind]))


def test_each_link_direction_gets_a_different_initial_latency() -> None:
    watched = Watched(THREE)
    context = GeneratorContext(watched.simulation, Schedule(), random.Random(1))
    drawn = list(INITIAL_GENERATORS["distances"](context))
    assert len(drawn) == len({(item.source, item.target) for item in drawn if isinstance(item, Delay)}) == 6
    assert len({item.least_us for item in drawn if isinstance(item, Delay)}) == 6
