"""Tests which networks the driver `weavenet` refuses. `tests/docker/versions/test_named_networks.py` uses real ones."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from adapters.docker_plugin.named_driver import NamedNetworkDriver
from adapters.docker_plugin.request_fields import PluginError
from tests.unit.adapters.docker_plugin.playback import PluginHarness

NULL = {"AddressSpace": "null", "Pool": "0.0.0.0/0"}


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
    plugin = PluginHarness(tmp_path)
    driver = NamedNetworkDriver(
        "local",
        plugin.agent,
        plugin.networks,
        inspect=plugin.inspect,
        multicast=False,
        free_later=plugin.to_be_freed.append,
        on_discovered=plugin.agent.connect,
        log=plugin.write_log,
    )
    with pytest.raises(PluginError, match=remedy):
        asyncio.run(driver.create_network({"NetworkID": "n1", **pools}))
