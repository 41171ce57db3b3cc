"""Tests the round-trip time and the loss that two meters derive from the stamps of their probes, in virtual time."""

import heapq
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from core.health.link_quality import LinkQuality
from core.mesh.transports import link_meter
from core.mesh.transports.link_meter import COUNTS, HELD_MAX_US, NUMBERS, LinkMeter, LossHistory, Stamp

SECOND_US = 1_000_000
CLOCKS_US = (0, 987_654_321_000)
"""The offsets of the two clocks."""


class Link:
    """Two ends that probe each other at the same interval, out of phase."""

    def __init__(self, seed: int = 0) -> None:
        self.meters = [LinkMeter(), LinkMeter()]
        self.delays_us = (5_000, 15_000)
        self.now_us = 0
        self._entropy = random.Random(seed)

    def run(self, seconds: int, loss: tuple[float, float] = (0, 0), interval_us: int = 250_000) -> None:
        end_us = self.now_us + seconds * SECOND_US
        times_us = range(self.now_us, end_us, interval_us)
        events: list[tuple[int, int, Stamp | tuple[()]]] = [
            (at_us + end * interval_us // 3, end, ()) for at_us in times_us for end in (0, 1)
        ]
        while events:
            at_us, end, stamp = heapq.heappop(events)
            if stamp:
                self.meters[end].heard(stamp, at_us + CLOCKS_US[end])
                continue
            sent = self.meters[end].stamp(at_us + CLOCKS_US[end])
            if self._entropy.random() >= loss[end]:
                heapq.heappush(events, (at_us + self.delays_us[end], 1 - end, sent))
        self.now_us = end_us

    def qualities(self) -> list[LinkQuality]:
        return [meter.quality(self.now_us + clock_us) for meter, clock_us in zip(self.meters, CLOCKS_US, strict=True)]


@pytest.mark.parametrize("interval_us", [250_000, 5_000_000])
def test_round_trip_time_excludes_the_wait_for_the_next_probe(interval_us: int) -> None:
    link = Link()
    assert link.qualities() == [LinkQuality()] * 2
    link.run(20, interval_us=interval_us)
    assert link.qualities() == [LinkQuality(20_000, 0.0)] * 2
    link.delays_us = (40_000, 40_000)
    link.run(30, interval_us=interval_us)
    assert link.qualities() == [LinkQuality(80_000, 0.0)] * 2


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("loss", [(0.1, 0.0), (0.0, 0.1), (0.05, 0.05), (0.1, 0.1)])
def test_both_ends_report_the_loss_of_a_round_trip(loss: tuple[float, float], seed: int) -> None:
    link = Link(seed)
    link.run(600)
    link.run(300, loss)
    for quality in link.qualities():
        assert quality.loss == pytest.approx(1 - (1 - loss[0]) * (1 - loss[1]), abs=0.03)
        assert quality.round_trip_us == 20_000
        assert quality.is_loss_lasting


def test_loss_stops_being_lasting_after_two_minutes_and_is_forgotten_after_five() -> None:
    link = Link()
    link.run(300, (0.2, 0.2))
    link.run(125)
    assert [(bool(quality.loss), quality.is_loss_lasting) for quality in link.qualities()] == [(True, False)] * 2
    link.run(180)
    assert link.qualities() == [LinkQuality(20_000, 0.0)] * 2


def test_short_outage_is_not_lasting_loss() -> None:
    link = Link()
    link.run(85)
    link.run(10, (1, 1))
    link.run(30)
    assert [(bool(quality.loss), quality.is_loss_lasting) for quality in link.qualities()] == [(True, False)] * 2


def test_figures_expire_during_a_long_outage_which_is_not_counted_as_loss() -> None:
    link = Link()
    link.run(60)
    link.run(61, (1, 1))
    assert link.qualities() == [LinkQuality()] * 2
    link.run(5)
    assert link.qualities() == [LinkQuality(20_000, 0.0)] * 2


@pytest.mark.parametrize("seconds", [3, 10, 100])
def test_restart_of_one_end_is_not_loss(seconds: int) -> None:
    link = Link()
    link.run(seconds)
    link.meters[0] = LinkMeter()
    link.run(20)
    assert link.qualities() == [LinkQuality(20_000, 0.0)] * 2


@pytest.mark.parametrize("loss", [0.0, 0.7])
def test_loss_adds_up_over_short_connections_and_outlasts_the_last_one(loss: float) -> None:
    link, histories = Link(), (LossHistory(), LossHistory())
    for _ in range(4):
        link.meters = [LinkMeter(history) for history in histories]
        link.run(25, (loss, loss))
        link.now_us += 90 * SECOND_US
    assert [quality.is_loss_lasting for quality in link.qualities()] == [loss > 0] * 2
    link.now_us += 300 * SECOND_US
    assert link.qualities() == [LinkQuality()] * 2


def test_numbers_wrap_without_loss(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(link_meter, "NUMBERS", 300)
    link = Link()
    link.run(100)
    assert link.qualities() == [LinkQuality(20_000, 0.0)] * 2


NUMBER = st.integers(0, 100) | st.integers(0, NUMBERS)


@given(st.lists(st.builds(Stamp, NUMBER, NUMBER, st.integers(0, HELD_MAX_US), st.integers(0, COUNTS - 1))))
def test_any_stamps_give_figures_in_range(stamps: list[Stamp]) -> None:
    meter = LinkMeter()
    for second, stamp in enumerate(stamps):
        meter.stamp(second * SECOND_US)
        meter.heard(stamp, second * SECOND_US)
    quality = meter.quality(len(stamps) * SECOND_US)
    assert (quality.round_trip_us or 0) >= 0
    assert 0 <= (quality.loss or 0) <= 1
