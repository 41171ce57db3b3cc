"""Tests how the agent's watcher turns Docker's events and files into events for the state machine."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from adapters.agent.runtimes.docker import watcher
from adapters.agent.runtimes.docker.gateway_rules import GatewayRules
from adapters.agent.runtimes.docker.watcher import ContainerWatcher
from adapters.shared.docker.client import DockerEvent, Missing
from adapters.shared.docker.container import DockerContainer, parse_container
from adapters.shared.docker.describer import Describer
from adapters.shared.docker.networks import Join
from core.containers.description import Sighting
from core.events import (
    ContainerInspected,
    ContainerMissing,
    ContainerSignalled,
    ContainersListed,
    ContainerStarted,
    DockerLost,
    Event,
)
from tests.unit.adapters.agent.loop_harness import run

ID, OTHER = "c" * 64, "d" * 64


class Host:
    """A daemon with at most one running container, and its watcher."""

    def __init__(self) -> None:
        self.exists, self.inspections, self.reports = True, 0, list[Event]()
        self.networks: dict[str, object] = {}
        self.watcher = ContainerWatcher(
            self,
            Describer("weave.local."),
            self.reports.append,
            lambda *_: None,
            gateway_rules=GatewayRules(self, print, print),
        )

    async def existing(self) -> tuple[str, ...]:
        return (ID,) * self.exists

    async def volumes(self) -> tuple[str, ...]:
        return ("shop_data",)

    async def container(self, name: str) -> DockerContainer:
        self.inspections += 1
        if not self.exists:
            raise Missing(404, name)
        return parse_container(
            {"Id": ID, "Name": "/web", "State": {"Running": True}, "NetworkSettings": {"Networks": self.networks}}
        )

    async def summary(self, container: str) -> DockerContainer:
        if container != ID:
            raise Missing(404, container)
        return parse_container({"Id": ID, "Name": "/listed"})

    async def network(self, name: str) -> dict[str, str]:
        return {"Name": name, "Driver": "weavenet"}

    async def after(self, action: str, kind: str = "container", **attributes: str) -> list[object]:
        self.watcher.on_event(DockerEvent(kind, action, ID, {"container": ID, **attributes}))
        return await self.reported()

    async def reported(self) -> list[object]:
        await self.watcher.settle()
        reports, self.reports[:] = list(self.reports), []
        return [(it.container.name, it.container.state) if isinstance(it, ContainerInspected) else it for it in reports]


def join(directory: Path, container: str = ID) -> Join:
    for ident, name in ((ID, "web"), (OTHER, "db")):
        (files := directory / "containers" / ident).mkdir(parents=True, exist_ok=True)
        (files / "config.v2.json").write_text(json.dumps({"Name": f"/{name}"}))
        (files / "hostconfig.json").write_text("{}")
    return Join("e1", "n1", "weave", True, "/run/sandbox", str(directory), container)


def test_signal_is_reported_without_a_request_which_a_stopping_daemon_would_not_answer() -> None:
    async def test() -> None:
        host = Host()
        assert await host.after("kill", signal="15") == [ContainerSignalled(ID, 15)]
        assert await host.after("kill", signal="x") == []
        assert host.inspections == 0
        assert await host.after("start") == [ContainerStarted(ID), ("web", "ready")]
        host.exists = False
        assert await host.after("destroy") == [ContainerMissing(ID)]
        await host.watcher.look()
        assert await host.reported() == [ContainersListed(())]

    run(test)


def test_starting_container_is_described_from_its_files_and_inspected_once(tmp_path: Path) -> None:
    async def test() -> None:
        host = Host()
        host.exists = False
        await host.watcher.look()
        host.exists, host.reports[:] = True, []
        await host.watcher.join(join(tmp_path))
        assert await host.reported() == [ContainerStarted(ID), ("web", "ready")]
        assert await host.after("connect", "network") == []
        await host.after("start")
        assert host.inspections == 1
        assert await host.after("connect", "network") == [("web", "ready")]

    run(test)


def test_before_the_api_responds_the_other_containers_are_read_from_their_files_once(tmp_path: Path) -> None:
    async def test() -> None:
        host = Host()
        await host.watcher.join(join(tmp_path, ""))
        assert await host.reported() == []
        await host.watcher.join(join(tmp_path))
        *stored, _started, joining = await host.reported()
        assert (sorted(stored), joining) == ([("db", ""), ("web", "")], ("web", "ready"))
        await host.watcher.join(join(tmp_path, "f" * 64))
        assert await host.reported() == []

    run(test)


class HostWithNetwork(Host):
    """A daemon with a stopped container on the network `backend`."""

    driver = "bridge"

    async def container(self, name: str) -> DockerContainer:
        return parse_container({"Id": ID, "Name": "/web", "NetworkSettings": {"Networks": {"backend": {}}}})

    async def network(self, name: str) -> dict[str, str]:
        return {"Name": name, "Driver": self.driver}

    async def is_new_container_on_named_network(self) -> bool:
        self.watcher.on_event(DockerEvent("container", "create", ID, {}))
        await self.watcher.settle()
        (endpoint,) = self.reports.pop().container.endpoints
        return endpoint.is_named


def test_recreated_network_has_its_new_driver() -> None:
    async def test() -> None:
        host = HostWithNetwork()
        assert not await host.is_new_container_on_named_network()
        await host.after("destroy", "network")
        host.driver = "weavenet"
        await host.after("create", "network")
        assert await host.is_new_container_on_named_network()

    run(test)


def test_without_its_files_a_container_is_described_from_the_list_with_a_warning(tmp_path: Path) -> None:
    async def test() -> None:
        host = Host()
        await host.watcher.join(join(tmp_path)._replace(directory=str(tmp_path / "hidden")))
        assert await host.reported() == [ContainerStarted(ID), ("listed", "ready")]
        assert [problem.kind for problem in host.watcher.problems()] == ["docker-files-unreadable"]
        await host.watcher.join(join(tmp_path))
        assert not host.watcher.problems()

    run(test)


def test_requested_address_that_docker_has_ignored_is_reported_until_the_container_is_gone() -> None:
    async def test() -> None:
        host = Host()
        for requested, count in (("", 0), ("10.48.0.16", 0), ("10.48.0.5", 1)):
            host.networks["shop"] = {"IPAddress": "10.48.0.16", "IPAMConfig": {"IPv4Address": requested}}
            await host.after("start")
            assert len(host.watcher.problems()) == count
        host.exists = False
        await host.after("destroy")
        assert not host.watcher.problems()

    run(test)


def test_endpoints_of_a_running_container_count_as_connected() -> None:
    async def test() -> None:
        host, connected = Host(), list[str]()
        host.networks = {"shop": {"EndpointID": "e1"}}
        host.watcher.on_connected = connected.append
        await host.after("start")
        assert connected == ["endpoint-e1"]

    run(test)


class HostWithSlowVolumes(Host):
    """A daemon that waits for a dead plugin before it lists its volumes."""

    def __init__(self) -> None:
        super().__init__()
        self.responds, self.names = asyncio.Event(), ["kept"]

    async def volumes(self) -> tuple[str, ...]:
        await self.responds.wait()
        return tuple(self.names)


def test_events_do_not_wait_for_the_volumes_and_a_removal_meanwhile_is_no_loss() -> None:
    async def test() -> None:
        host, seen = HostWithSlowVolumes(), []
        storage = host.watcher.storage
        storage.on_change = lambda: seen.extend(storage.sightings(["removed"]))
        await host.watcher.look()
        host.watcher.on_event(DockerEvent("volume", "destroy", "removed", {}))
        host.responds.set()
        await host.watcher.settle()
        assert seen == [Sighting("removed", False, is_witnessed=True)]

    run(test)


def test_volumes_are_listed_again_after_a_prune() -> None:
    async def test() -> None:
        host = HostWithSlowVolumes()
        host.responds.set()
        await host.watcher.look()
        await host.watcher.settle()
        host.names.clear()
        await host.after("prune", "volume")
        assert host.watcher.storage.sightings(["kept"]) == (Sighting("kept", False, is_witnessed=True),)

    run(test)


class HangingHost(Host):
    """A daemon that answers two pings, and keeps its event stream open."""

    address, pings = "tcp://127.0.0.1:2375", 0

    async def events(self, *_filters: object) -> AsyncIterator[DockerEvent]:
        yield await asyncio.Future()

    async def ping(self) -> None:
        self.pings += 1
        if self.pings > 2:
            await asyncio.Future()


def test_a_daemon_that_hangs_is_lost_since_its_last_response(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        host = HangingHost()
        running = asyncio.ensure_future(host.watcher.run())
        while not (losses := [event for event in host.reports if isinstance(event, DockerLost)]):
            await asyncio.sleep(0)
        running.cancel()
        await asyncio.wait([running])
        assert (losses, host.pings) == ([DockerLost(silent_ms=30)], 3)

    monkeypatch.setattr(ContainerWatcher, "QUIET_S", 0.01)
    monkeypatch.setattr(watcher, "PING_S", 0.02)
    run(test)
