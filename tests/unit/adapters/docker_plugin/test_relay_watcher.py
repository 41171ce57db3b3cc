"""Tests that the plugin requests a DNS relay for each endpoint on its networks, and removes those that are gone."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

from adapters.docker_plugin.networks import Networks
from adapters.docker_plugin.relay_watcher import RelayWatch
from adapters.shared.container_ids import ENDPOINT
from adapters.shared.dns.relay import Relay, relay_of
from adapters.shared.docker.client import DockerEvent
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.docker_plugin.watch_harness import FakeDaemon


class Host(FakeDaemon):
    """A fake daemon and agent in one object. The network `ours` has relays."""

    def __init__(self) -> None:
        super().__init__()
        self.requested: dict[str, Relay] = {}
        networks = Networks(None, print)
        networks.add("ours", multicast=False)
        networks.add("opted-out", multicast=False, relay=False)
        self.watch = RelayWatch(self, self, networks, self.register_names, print)

    def start(self, name: str, network: str) -> None:
        settings = {"Networks": {network: {"EndpointID": f"e-{name}", "IPAddress": "10.32.0.1", "IPPrefixLen": 12}}}
        self.containers[name] = {"Name": f"/{name}", "State": {"Running": True, "Pid": 7}, "NetworkSettings": settings}

    def clients(self) -> dict[str, str | None]:
        """Return the container name of each endpoint's relay."""
        return {key.removeprefix(ENDPOINT): relay.client and relay.client.name for key, relay in self.requested.items()}

    async def running(self) -> tuple[str, ...]:
        return tuple(self.containers)

    existing = running

    async def relays(self) -> tuple[str, ...]:
        return tuple(self.requested)

    async def set_relay(self, key: str, text: str) -> None:
        self.requested[key] = relay_of(text)

    async def remove_relay(self, key: str) -> None:
        self.requested.pop(key, None)

    async def register_names(self, *_: object) -> None:
        raise AssertionError("no container is read from disk")


def run(scenario: Callable[[Host], Awaitable[None]]) -> None:
    asyncio.run(asyncio.wait_for(scenario(Host()), UNIT_TIMEOUT_S))


def test_relay_is_requested_at_join_described_at_start_and_removed_at_leave(tmp_path: Path) -> None:
    async def scenario(host: Host) -> None:
        for network, endpoint in (("ours", "e-web"), ("opted-out", "e-db")):
            await host.watch.join(network, endpoint, str(tmp_path / "sandbox"), "10.32.0.1/12")
        assert host.clients() == {"e-web": None}
        host.start("web", "ours")
        host.watch.on_event(DockerEvent("container", "start", "web", {}))
        await host.watch.settle()
        assert host.clients() == {"e-web": "web"}
        host.watch.leave("e-web")
        await host.watch.settle()
        assert host.clients() == {}

    run(scenario)


def test_new_agent_gets_all_relays_again_and_loses_those_of_vanished_endpoints() -> None:
    async def scenario(host: Host) -> None:
        host.start("web", "ours")
        host.start("db", "bridge")
        await host.watch.look()
        await host.watch.settle()
        host.requested = dict.fromkeys((f"{ENDPOINT}e-gone", "of-the-proxy"), Relay("/n", "", ()))
        host.watch.on_new_agent()
        await host.watch.settle()
        assert host.clients() == {"e-web": "web", "of-the-proxy": None}

    run(scenario)
