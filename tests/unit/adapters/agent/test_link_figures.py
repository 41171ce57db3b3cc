"""Tests when the figures of the links are read, reused and discarded."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from adapters.agent import link_figures
from adapters.agent.link_figures import FRESH_S, STALE_S, LinkFigures
from core.health.link_quality import LinkQuality
from core.types import PeerName
from tests.unit.core.playbook import HIGH, LOW

QUALITY = LinkQuality(round_trip_us=400)


class Host:
    """A host with the neighbour `HIGH`, which relays to `LOW`, and a clock that the test advances."""

    def __init__(self) -> None:
        self.now_s, self.reads, self.is_sleeve_down = 100.0, 0, False
        self.measured = QUALITY
        self.sessions = SimpleNamespace(links={HIGH: None}, own_links=SimpleNamespace(is_sparse=False))
        short_ids = SimpleNamespace(of_peers=lambda: {HIGH: 1, LOW: 2})
        mesh: Any = SimpleNamespace(sessions=self.sessions, short_ids=short_ids, next_hops={HIGH: HIGH, LOW: HIGH})
        self.figures = LinkFigures(mesh, self._read, lambda numbers: {number: (number, 0) for number in numbers})

    def quality_after(self, span_s: float) -> dict[PeerName, LinkQuality]:
        self.now_s += span_s
        asyncio.run(self.figures.measure())
        return self.figures.quality()

    async def _read(self) -> dict[PeerName, LinkQuality]:
        self.reads += 1
        if self.is_sleeve_down:
            raise ConnectionResetError
        return {HIGH: self.measured}


@pytest.fixture
def host(monkeypatch: pytest.MonkeyPatch) -> Host:
    host = Host()
    monkeypatch.setattr(link_figures, "time", SimpleNamespace(monotonic=lambda: host.now_s))
    return host


def test_measurement_is_reused_while_it_is_fresh(host: Host) -> None:
    assert (host.quality_after(0), host.quality_after(FRESH_S / 2), host.reads) == ({HIGH: QUALITY}, {HIGH: QUALITY}, 1)
    host.quality_after(FRESH_S / 2)
    assert host.reads == 2


def test_figures_outlast_a_restart_of_the_sleeve_and_then_expire(host: Host) -> None:
    host.quality_after(0)
    host.is_sleeve_down = True
    assert host.quality_after(STALE_S - 1) == {HIGH: QUALITY}
    assert host.quality_after(1) == {}


def test_host_that_has_lost_its_neighbours_shows_only_lasting_loss(host: Host) -> None:
    host.quality_after(0)
    host.sessions.links.clear()
    assert host.quality_after(FRESH_S) == {}
    host.measured = LinkQuality(None, 0.9, is_loss_lasting=True)
    assert host.quality_after(FRESH_S) == {HIGH: host.measured}


def test_traffic_of_a_large_network_is_limited_to_neighbours(host: Host) -> None:
    assert host.figures.traffic() == {HIGH: (1, 0), LOW: (2, 0)}
    host.sessions.own_links.is_sparse = True
    assert host.figures.traffic() == {HIGH: (1, 0)}
