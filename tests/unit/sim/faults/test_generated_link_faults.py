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
def test_a_kind_does_what_it_is_named_for(kind: str, action: type[Action]) -> None:
    done = chosen(GENERATORS[kind])
    assert len(done) > 10
    assert {type(item) for item in done} == {action}


def test_firewalls_block_any_transport_and_let_it_pass_again() -> None:
    done = chosen(GENERATORS["firewalls"])
    assert {type(item) for item in done} == {Block, Unblock}
    assert {item.transport for item in done if isinstance(item, Block)} == {"fastdp", "sleeve", "stream"}


def test_nats_are_troubled_where_there_are_any() -> None:
    assert chosen(GENERATORS["nat"]) == []
    assert {type(item) for item in chosen(GENERATORS["nat"], HIDDEN)} == {ForgetIdle, RestartNat}


@pytest.mark.parametrize("kind", ["noise", "slow-lines", "garbage", "black-holes"])
def test_a_trouble_ends_by_itself(kind: str) -> None:
    ends = {
        "noise": lambda item: isinstance(item, Disturb) and not item.loss_percent + item.repeat_percent,
        "slow-lines": lambda item: isinstance(item, Throttle) and not item.bytes_per_s,
        "garbage": lambda item: isinstance(item, Corrupt) and not item.percent,
        "black-holes": lambda item: isinstance(item, BlackHole) and not item.size_max,
    }
    assert any(ends[kind](item) for item in chosen(GENERATORS[kind]))


def test_every_direction_has_a_length_of_its_own() -> None:
    watched = Watched(THREE)
    context = GeneratorContext(watched.simulation, Schedule(), random.Random(1))
    drawn = list(INITIAL_GENERATORS["distances"](context))
    assert len(drawn) == len({(item.source, item.target) for item in drawn if isinstance(item, Delay)}) == 6
    assert len({item.least_us for item in drawn if isinstance(item, Delay)}) == 6
