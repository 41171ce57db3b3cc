"""Tests that a tunnel reports the quality of the transport that carries its frames, in simulated time."""

import itertools
import random

import pytest

from core.health.link_quality import LinkQuality
from datapath.sleeve import neighbour
from datapath.sleeve.control import ControlError, decode_quality, encode_quality
from datapath.sleeve.neighbour import FASTDP, SLEEVE, STREAM
from datapath.sleeve.probes import packet_format
from tests.unit.datapath.sleeve.neighbour_pair import World


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    pair = World()
    monkeypatch.setattr(neighbour, "now_us", lambda: pair.now_ms * 1000)
    return pair


@pytest.mark.parametrize("transport", [FASTDP, SLEEVE])
def test_loss_is_that_of_the_transport_in_use(world: World, transport: str) -> None:
    turns = itertools.cycle(range(10))
    world.run(60_000, lambda sender, by, _: by == transport and (sender == 0 or next(turns) > 0))
    for end in world.ends:
        assert end.me.quality().round_trip_us == 0
        assert end.me.quality().loss == pytest.approx(0.1, abs=0.02)


def test_blocked_fast_datapath_is_not_loss_of_the_sleeve(world: World) -> None:
    world.run(20_000)
    world.run(20_000, lambda _, by, __: by == SLEEVE)
    assert [end.me.quality() for end in world.ends] == [LinkQuality(0, 0.0)] * 2


def test_heavy_loss_is_reported_while_the_transports_flap(world: World) -> None:
    entropy = random.Random(1)
    world.run(5_000)
    for second in range(150):
        world.run(1_000, lambda *_: entropy.random() >= 0.7)
        if second >= 90:
            assert world.ends[0].me.quality().is_loss_lasting
            assert world.ends[0].me.quality().loss == pytest.approx(1 - 0.3 * 0.3, abs=0.1)


def test_idle_link_stays_measured(world: World) -> None:
    world.run(2_000)
    world.go_idle()
    world.run(120_000)
    assert [end.me.quality() for end in world.ends] == [LinkQuality(0, 0.0)] * 2


def test_stream_has_a_round_trip_time_but_no_loss(world: World) -> None:
    world.run(3_000, lambda *_: False)
    assert [end.me.quality() for end in world.ends] == [LinkQuality()] * 2
    world.connect_stream()
    world.run(5_000, lambda _, by, __: by == STREAM)
    assert [end.me.quality() for end in world.ends] == [LinkQuality(0, None)] * 2


@pytest.mark.parametrize("transport", [FASTDP, SLEEVE])
def test_probes_without_stamps_give_no_figures(world: World, transport: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(packet_format, "_pack_stamp", lambda _: b"")
    world.run(10_000, lambda _, by, __: by == transport)
    assert world.why(0, transport) == ""
    assert [end.me.quality() for end in world.ends] == [LinkQuality()] * 2


def test_figures_reach_the_agent_unchanged() -> None:
    links = {"a": LinkQuality(), "b": LinkQuality(1_234, 0.25, True)}
    assert decode_quality(encode_quality(links)) == links


@pytest.mark.parametrize("packet", [b"", b"\xc1", b"\x90", b"\x81\xa1a\x01", b"\x81\xa1a\x93\xa1x\x00\x00"])
def test_invalid_response_is_rejected(packet: bytes) -> None:
    with pytest.raises(ControlError):
        decode_quality(packet)
