"""Tests that the Docker plugin registers a container's DNS names before the container starts."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from adapters.docker_plugin.event_watcher import container_at_start, names_of
from tests.unit.adapters.docker_plugin.playback import PluginHarness

DOMAIN = "weave.local."
CONTAINER = "0123456789ab" + "c" * 52


class StartingDaemon:
    """A fake Docker daemon that is starting a container: it can describe the network and list the container."""

    def __init__(self, root_dir: Path) -> None:
        self.root_dir = root_dir
        endpoint = {"Name": "web", "EndpointID": "e1"}
        self.description: Mapping[str, Any] | None = {"Name": "mine", "Id": "n1", "Containers": {"ep-e1": endpoint}}

    async def network(self, _: str) -> Mapping[str, Any] | None:
        return self.description

    async def identity(self, name: str) -> str:
        return CONTAINER if name == "web" else ""

    async def directory(self) -> str:
        return str(self.root_dir)


def names(daemon: Any, endpoint: str = "e1") -> tuple[str, ...]:
    starting = asyncio.run(container_at_start(daemon, "n1", endpoint))
    return () if starting is None else names_of(*starting, DOMAIN)


def test_hostname_and_aliases_are_read_from_dockers_config_file(tmp_path: Path) -> None:
    daemon = StartingDaemon(tmp_path)
    assert names(daemon) == ("web.weave.local.",), "the config file may be unreadable"
    file = tmp_path / "containers" / CONTAINER / "config.v2.json"
    file.parent.mkdir(parents=True)
    for text in ("", "[]", "{"):
        file.write_text(text)
        assert names(daemon) == ("web.weave.local.",)
    config = {"Hostname": "shop.weave.local", "Domainname": ""}
    for network in ("mine", "n1"):
        networks = {network: {"Aliases": ["api", CONTAINER[:12]]}, "other": {"Aliases": ["x"]}}
        file.write_text(json.dumps({"Name": "/web", "Config": config, "NetworkSettings": {"Networks": networks}}))
        assert names(daemon) == ("shop.weave.local.", "web.weave.local.", "api.weave.local.")


def test_unknown_endpoint_or_network_yields_no_dns_names(tmp_path: Path) -> None:
    daemon = StartingDaemon(tmp_path)
    assert names(daemon, "e2") == ()
    for description in (None, {}, {"Containers": None}):
        daemon.description = description
        assert names(daemon) == ()


def test_dns_names_are_registered_before_join_returns(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with PluginHarness(tmp_path) as plugin:
            assert (await plugin.call("NetworkDriver.Join", {"NetworkID": "n1", "EndpointID": "e1"}))[0] == 200
            assert plugin.agent.names == {"e1": ["started-on-n1"]}

    asyncio.run(scenario())
