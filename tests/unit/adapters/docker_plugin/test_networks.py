"""Tests how the Docker plugin creates and removes the default network."""

from __future__ import annotations

import asyncio
from pathlib import Path

from tests.unit.adapters.docker_plugin.watch_harness import WatchHarness


def test_default_network_is_created_once_and_a_foreign_one_is_left_alone(tmp_path: Path) -> None:
    async def scenario() -> None:
        harness = WatchHarness(tmp_path)
        await harness.default.create()
        await harness.default.create()
        assert harness.daemon.all["weave"]["Driver"] == "weavemesh"
        assert len(harness.notes) == 1
        await harness.default.remove()
        assert not harness.daemon.all
        harness.daemon.all["weave"] = {"Driver": "bridge", "IPAM": None}
        await harness.default.create()
        assert "exists with another driver" in harness.notes[-1]
        await harness.default.remove()
        assert harness.daemon.all

    asyncio.run(scenario())


def test_docker_errors_for_the_default_network_are_logged(tmp_path: Path) -> None:
    async def scenario() -> None:
        harness = WatchHarness(tmp_path)
        harness.daemon.problem = "pool overlaps"
        await harness.default.create()
        harness.daemon.all["weave"] = {"Driver": "weavemesh", "IPAM": {}}
        harness.daemon.problem = "has active endpoints"
        await harness.default.remove()
        assert ["pool overlaps" in note or "active endpoints" in note for note in harness.notes] == [True, True]

    asyncio.run(scenario())
