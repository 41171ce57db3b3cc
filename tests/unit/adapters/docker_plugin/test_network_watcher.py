"""Tests the alarms about Docker's networks, and the replacement of an outdated default network."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from adapters.docker_plugin.network_watcher import NetworkWatch, ipam_alarm
from adapters.docker_plugin.networks import DefaultNetwork, Networks
from adapters.shared.docker.client import DockerEvent
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.docker_plugin.watch_harness import FakeDaemon


@pytest.mark.parametrize(
    ("driver", "ipam", "has_alarm"),
    [
        ("weavemesh", {"Driver": "default"}, True),
        ("weavemesh", None, True),
        ("weavemesh", {"Driver": "default", "Config": [{"IPRange": "10.9.1.0/24"}]}, False),
        ("weavemesh", {"Driver": "weavemesh"}, False),
        ("bridge", {"Driver": "default"}, False),
    ],
)
def test_alarm_names_networks_on_which_hosts_would_assign_the_same_addresses(
    driver: str, ipam: object, has_alarm: bool
) -> None:
    assert ("on the network shop," in ipam_alarm([{"Name": "shop", "Driver": driver, "IPAM": ipam}])) == has_alarm


def test_default_network_of_an_earlier_range_is_removed_when_its_last_container_leaves() -> None:
    async def scenario() -> None:
        daemon: Any = FakeDaemon()
        await daemon.create_network("weave", "weavemesh", "10.99.0.0/16", {})
        network, alarms = daemon.all["weave"], list[str]()
        network |= {"Id": "weave", "Name": "weave", "Containers": {"c": {"Name": "web"}}}
        default = DefaultNetwork(daemon, print, drivers=("weavemesh",), subnet="10.32.0.0/12")
        watch = NetworkWatch(daemon, Networks(None, print), default, print, on_change=alarms.append)

        async def after(action: str) -> None:
            watch.on_event(DockerEvent("network", action, "weave", {}))
            await watch.settle()

        await after("create")
        assert "stop its containers (web)" in alarms[-1]
        assert daemon.all
        network["Containers"] = {}
        await after("disconnect")
        assert not daemon.all
        await after("destroy")
        assert alarms[-1] == ""

    asyncio.run(asyncio.wait_for(scenario(), UNIT_TIMEOUT_S))
