"""Tests which containers the plugin starts after Docker has failed to."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from adapters.docker_plugin.failed_starts import start_failed
from adapters.docker_plugin.networks import Networks
from adapters.shared.docker.client import DockerError
from tests.unit.adapters.docker_plugin.watch_harness import FakeDaemon


class Daemon(FakeDaemon):
    """A daemon whose containers have all exited."""

    def __init__(self, root: Path) -> None:
        super().__init__()
        self.root, self.started = root, list[str]()
        self.all = {"weave": {"Driver": "weavemesh"}, "other": {"Driver": "bridge"}}

    def add(self, name: str, mode: str = "weave", *, policy: str = "always", error: str = "plugin not found") -> None:
        self.containers[name] = {
            "Id": name,
            "State": {"Error": error},
            "HostConfig": {"NetworkMode": mode, "RestartPolicy": {"Name": policy}},
            "NetworkSettings": {"Networks": {mode: {}} if mode in self.all else {}},
        }

    async def exited(self) -> tuple[str, ...]:
        return ("removed-meanwhile", *self.containers)

    async def directory(self) -> str:
        return str(self.root)

    async def start(self, container: str) -> None:
        if container == "broken":
            raise DockerError(500, "port is already allocated")
        self.started.append(container)

    def start_failed(self) -> bool:
        return asyncio.run(start_failed(self, Networks(None, print), print))


@pytest.fixture
def daemon(tmp_path: Path) -> Daemon:
    return Daemon(tmp_path)


def test_only_containers_on_our_network_that_docker_would_restart_are_started(daemon: Daemon) -> None:
    daemon.add("web")
    daemon.add("elsewhere", "other")
    daemon.add("once", policy="no")
    daemon.add("finished", error="")
    daemon.add("stopped", policy="unless-stopped")
    (daemon.root / "containers/stopped").mkdir(parents=True)
    (daemon.root / "containers/stopped/config.v2.json").write_text('{"HasBeenManuallyStopped": true}')
    assert daemon.start_failed()
    assert daemon.started == ["web"]


def test_container_that_shares_a_namespace_starts_after_its_owner(daemon: Daemon) -> None:
    daemon.add("sidecar", "container:web")
    daemon.add("web")
    daemon.start_failed()
    assert daemon.started == ["web", "sidecar"]


def test_failure_is_reported_and_does_not_hold_back_the_others(daemon: Daemon) -> None:
    daemon.add("broken")
    daemon.add("web")
    assert not daemon.start_failed()
    assert daemon.started == ["web"]
