"""Tests how the Docker plugin creates and removes the default network, and remembers the routes of containers."""

import asyncio
from pathlib import Path

import pytest

from core.defaults import DNS_SERVER_SUBNET
from tests.unit.adapters.docker_plugin.playback import PluginHarness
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


def test_container_on_two_networks_gets_each_route_once_also_from_the_next_process(tmp_path: Path) -> None:
    async def destinations(plugin: PluginHarness, network: str, sandbox: str) -> list[str]:
        request = {"NetworkID": network, "EndpointID": network + sandbox, "SandboxKey": sandbox}
        return [route["Destination"] for route in (await plugin.call("NetworkDriver.Join", request))[1]["StaticRoutes"]]

    async def scenario() -> None:
        async with PluginHarness(tmp_path) as plugin:
            for network in ("plain", "one", "two"):
                plugin.networks.add(network, multicast=network != "plain")
            assert await destinations(plugin, "plain", "a") == [DNS_SERVER_SUBNET]
            assert await destinations(plugin, "one", "a") == ["224.0.0.0/4"]
        async with PluginHarness(tmp_path) as plugin:
            assert await destinations(plugin, "two", "a") == []
            assert await destinations(plugin, "two", "b") == ["224.0.0.0/4", DNS_SERVER_SUBNET]

    asyncio.run(scenario())


@pytest.mark.parametrize(
    ("driver", "subnets", "is_outdated"),
    [
        ("weavemesh", ["10.32.0.0/12"], False),
        ("weavemesh", ["10.40.0.0/16"], False),
        ("weavemesh", ["10.2.0.0/16"], True),
        ("weavemesh", ["10.32.0.0/12", "fd00:32::/64"], False),
        ("weavemesh", ["10.2.0.0/16", "fd00:32::/64"], True),
        ("weavemesh", [], False),
        ("bridge", ["10.2.0.0/16"], False),
    ],
)
def test_our_network_is_outdated_if_its_ipv4_subnet_is_outside_the_range(
    tmp_path: Path, driver: str, subnets: list[str], is_outdated: bool
) -> None:
    network = {"Driver": driver, "IPAM": {"Driver": driver, "Config": [{"Subnet": subnet} for subnet in subnets]}}
    assert WatchHarness(tmp_path).default.is_outdated(network) is is_outdated
