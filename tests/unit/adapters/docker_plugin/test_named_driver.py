"""Tests which networks the driver `weavenet` refuses. `tests/docker/versions/test_named_networks.py` uses real ones."""

import asyncio
from functools import partial
from pathlib import Path

import pytest

from adapters.docker_plugin.named_driver import NamedNetworkDriver
from adapters.docker_plugin.request_fields import PluginError
from adapters.shared.host_network import overlap
from tests.unit.adapters.docker_plugin.playback import FakeAgent, PluginHarness

NULL = {"AddressSpace": "null", "Pool": "0.0.0.0/0"}


class AllocatingAgent(FakeAgent):
    """Chooses the address of an interface, as the agent does on a named network."""

    async def attach(self, container: str, netns: str, _addresses: object, *, multicast: bool, **_: str) -> str:
        await super().attach(container, netns, (self.next_address,), multicast=multicast)
        return self.next_address


def driver_of(plugin: PluginHarness) -> NamedNetworkDriver:
    return NamedNetworkDriver(
        "local",
        plugin.agent,
        plugin.networks,
        inspect=plugin.inspect,
        multicast=False,
        free_later=plugin.to_be_freed.append,
        on_discovered=plugin.agent.connect,
        log=plugin.write_log,
    )


@pytest.mark.parametrize(
    ("pools", "remedy"),
    [
        ({"IPv4Data": [{"AddressSpace": "LocalDefault", "Pool": "172.18.0.0/16"}]}, "--ipam-driver"),
        ({"IPv4Data": [NULL], "IPv6Data": [NULL]}, "IPv6"),
        ({"IPv4Data": None}, "--ipv4=false"),
        ({"IPv4Data": ["null"]}, "--ipv4=false"),
    ],
)
def test_network_without_the_null_ipam_driver_for_ipv4_is_refused(tmp_path: Path, pools: dict, remedy: str) -> None:
    driver = driver_of(PluginHarness(tmp_path))
    with pytest.raises(PluginError, match=remedy):
        asyncio.run(driver.create_network({"NetworkID": "n1", **pools}))


def test_endpoint_whose_subnet_overlaps_a_route_is_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    routes = tmp_path / "route"
    routes.write_text("Iface\tDestination\nwg0\t0001300A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n")
    monkeypatch.setattr("adapters.docker_plugin.named_driver.overlap", partial(overlap, routes=routes))
    plugin = PluginHarness(tmp_path)
    plugin.agent, plugin.options = AllocatingAgent(), {"n1": {}, "n2": {}}
    driver = driver_of(plugin)
    plugin.agent.next_address = "10.48.4.17/22"
    asyncio.run(driver.create_endpoint({"NetworkID": "n1", "EndpointID": "e1"}))
    plugin.agent.next_address = "10.48.0.17/22"
    with pytest.raises(PluginError, match=r"route to 10\.48\.1\.0/24"):
        asyncio.run(driver.create_endpoint({"NetworkID": "n2", "EndpointID": "e2"}))
    assert list(plugin.agent.interfaces) == ["e1"]
