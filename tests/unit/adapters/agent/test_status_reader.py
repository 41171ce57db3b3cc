"""Tests that the status combines the state machine with the agent's other components."""

import asyncio
from types import SimpleNamespace
from typing import Any

from adapters.agent.part import Alarm
from adapters.agent.status_reader import StatusReader
from core.health.link_quality import LinkQuality
from core.health.problems import Problem
from core.types import PeerName
from tests.unit.adapters.agent.http.sample_hosts import host_with_web
from tests.unit.core.playbook import HIGH


def test_alarms_of_the_history_and_of_components_are_read_again_each_time() -> None:
    journal: Any = SimpleNamespace(history_error="")
    alarms = ["", "the proxy is down"]
    reader = StatusReader(
        host_with_web().book.replica,
        journal,
        None,
        [Alarm(Problem.FIREWALL, lambda: alarms[0]), Alarm(Problem.DOCKER_PROXY_DOWN, lambda: alarms[1])],
    )
    assert asyncio.run(reader.snapshot()).status.alarms == ("the proxy is down",)
    journal.history_error, alarms[:] = "the disk is full", ["no nftables", ""]
    assert asyncio.run(reader.snapshot()).status.alarms == (
        "the disk is full; check the disk, or change the history's size with 'weave set --history-size MIB'",
        "no nftables",
    )
    assert [problem.kind for problem in asyncio.run(reader.snapshot()).status.problems] == [
        "history-unwritable",
        "firewall",
    ]


def test_snapshot_has_the_link_quality_that_was_measured_for_it() -> None:
    quality = dict[PeerName, LinkQuality]()

    async def measure() -> None:
        quality[HIGH] = LinkQuality(round_trip_us=400)

    links: Any = SimpleNamespace(measure=measure, quality=quality.copy, traffic=lambda: {HIGH: (1, 2)})
    journal: Any = SimpleNamespace(history_error="")
    status = asyncio.run(StatusReader(host_with_web().book.replica, journal, None, [], links).snapshot()).status
    assert (status.link_quality, status.traffic) == ({HIGH: LinkQuality(round_trip_us=400)}, {HIGH: (1, 2)})
