"""The Docker plugin's event watcher and networks, between a fake Docker daemon and a fake agent."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from adapters.docker_plugin.event_watcher import Watch
from adapters.docker_plugin.networks import DefaultNetwork, Networks
from adapters.shared.docker.client import DockerError, Missing
from adapters.shared.docker.container import DockerContainer, parse_container
from core.log_level import LogLevel
from tests.unit.adapters.docker_plugin.playback import FakeAgent


class FakeDaemon:
    """A fake Docker daemon with networks and containers."""

    def __init__(self) -> None:
        self.all: dict[str, dict[str, Any]] = {}
        self.containers: dict[str, dict[str, Any]] = {}
        self.problem = ""
        self.reconnected: dict[str, Mapping[str, Any]] = {}

    async def networks(self) -> tuple[Mapping[str, Any], ...]:
        return tuple(self.all.values())

    async def network(self, name: str) -> Mapping[str, Any] | None:
        return self.all.get(name)

    async def container(self, name: str) -> DockerContainer:
        if name not in self.containers:
            raise Missing(404, name)
        return parse_container(self.containers[name])

    async def create_network(self, name: str, driver: str, subnet: str, options: Mapping[str, str]) -> None:
        if self.problem:
            raise DockerError(500, self.problem)
        self.all[name] = {"Driver": driver, "IPAM": {"Driver": driver, "Config": [{"Subnet": subnet}]}}

    async def stopped_on(self, name: str) -> tuple[str, ...]:
        assert name in self.all
        return tuple(self.containers)

    async def reconnect(self, container: str, _network: str, settings: Mapping[str, Any]) -> None:
        if self.problem:
            raise DockerError(500, self.problem)
        self.reconnected[container] = settings

    async def remove_network(self, name: str) -> None:
        if self.problem:
            raise DockerError(403, self.problem)
        del self.all[name]


class WatchHarness:
    def __init__(self, directory: Path) -> None:
        self.daemon, self.agent, self.notes = FakeDaemon(), FakeAgent(), list[str]()
        daemon: Any = self.daemon
        agent: Any = self.agent

        def write_log(level: LogLevel, text: str) -> None:
            self.notes.append(text)

        self.networks = Networks(directory / "state.json", write_log)
        self.default = DefaultNetwork(daemon, write_log, drivers=("weave", "weavemesh"), subnet="10.32.0.0/12")
        self.watch = Watch(daemon, agent, self.networks, write_log, default=self.default)
        self.watch._now_s = lambda: self.agent.now_s

    def use(self, endpoint: str, address: str) -> None:
        self.daemon.all["n"] = {
            "Driver": "weavenet/net-plugin:latest",
            "IPAM": {"Config": [{"Gateway": "10.32.0.9", "AuxiliaryAddresses": {"r": "10.32.0.8"}}]},
            "Containers": {"c": {"EndpointID": endpoint, "IPv4Address": f"{address}/12"}},
        }
