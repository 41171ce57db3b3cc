"""Tests the reports of traffic to peers. `test_kernel_watch.py` checks that a small network is not polled."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from adapters.agent.watchers import traffic_watch
from adapters.agent.watchers.traffic_watch import TrafficWatch
from core.events import PeerTrafficSeen
from tests.unit.adapters.agent.loop_harness import loop_harness, run
from tests.unit.adapters.agent.running_parts import running


def test_only_intervals_with_traffic_are_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        readings = iter([(), (7,), (), (7, 9)])
        links = SimpleNamespace(is_sparse=True)
        state: Any = SimpleNamespace(mesh=SimpleNamespace(sessions=SimpleNamespace(own_links=links)))
        async with loop_harness(tmp_path, {}) as (harness, replica):
            harness.start()
            async with running(TrafficWatch(state, lambda: next(readings, ()), harness.loop)):
                await replica.next(PeerTrafficSeen, 2)
        assert replica.all(PeerTrafficSeen) == [PeerTrafficSeen((7,)), PeerTrafficSeen((7, 9))]

    monkeypatch.setattr(traffic_watch, "INTERVAL_S", 0.001)
    run(test)
