"""Tests the figures and the revision of the live topology map."""

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

from adapters.agent.web_ui.live_source import LiveSource
from core.views.topology_map.snapshot import link_id
from tests.unit.adapters.agent.http.sample_hosts import attach, host_with_web
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.core.playbook import HIGH, LOW, ME, Playbook


def test_rates_cover_the_time_since_the_previous_reading() -> None:
    async def test() -> None:
        readings = iter([(1_000, 0), (5_000, 2_000), (5_500, 2_000)])

        async def traffic(short_ids: Sequence[int]) -> dict[int, tuple[int, int]]:
            return dict.fromkeys(short_ids, next(readings))

        mesh = SimpleNamespace(short_ids=SimpleNamespace(of_peers=lambda: {HIGH: 2}), next_hops={HIGH: HIGH, LOW: HIGH})
        replica: Any = SimpleNamespace(mesh=mesh, facts=Playbook().replica.facts)
        source, link = LiveSource(replica, None, SimpleNamespace(traffic=traffic)), link_id(ME, HIGH)
        rates_seen = [await source.rates(now_ms) for now_ms in (10_000, 12_000, 12_500)]
        assert rates_seen == [{}, {link: (2_000, 1_000)}, {link: (1_000, 0)}]

    run(test)


def test_revision_changes_with_a_new_container_but_not_with_time() -> None:
    host = host_with_web()
    source = LiveSource(host.book.replica, None, None)
    before = source.revision()
    host.settle()
    assert source.revision() == before
    attach(host, "db", "ethwe", "10.32.0.8/24")
    assert source.revision() != before
