"""Tests which containers the plugin starts after Docker has failed to."""

import asyncio
from pathlib import Path

import pytest

from adapters.docker_plugin.failed_starts import GIVE_UP_S, FailedStarts
from adapters.docker_plugin.networks import Networks
from adapters.shared.docker.client import DockerError
from tests.unit.adapters.docker_plugin.playback import FakeAgent
from tests.unit.adapters.docker_plugin.watch_harness import FakeDaemon

REFUSED = "failed to create endpoint web on network weave: NetworkDriver.CreateEndpoint: no free address"


class Daemon(FakeDaemon):
    """A daemon whose containers have all exited."""

    def __init__(self, root: Path) -> None:
        super().__init__()
        self.root, self.started = root, list[str]()
        self.now_s = 0.0
        self.failed = FailedStarts(self, FakeAgent(), Networks(None, print), print, lambda: self.now_s)
        self.all = {"weave": {"Driver": "weavemesh"}, "other": {"Driver": "bridge"}}

    def add(self, name: str, mode: str = "weave", *, policy: str = "always", error: str = REFUSED) -> None:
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
            raise DockerError(500, REFUSED)
        self.started.append(container)

    def start_failed(self) -> float | None:
        asyncio.run(self.failed.refresh())
        return asyncio.run(self.failed.retry())

    def advice(self) -> list[str]:
        return [problem.advice for problem in self.failed.problems()]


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
    assert daemon.start_failed() is None
    assert daemon.started == ["web"]


def test_container_with_a_recorded_stop_is_reported_until_docker_forgets_that(daemon: Daemon) -> None:
    daemon.add("db")
    (daemon.root / "containers/db").mkdir(parents=True)
    (daemon.root / "containers/db/config.v2.json").write_text('{"HasBeenManuallyStopped": true}')
    daemon.start_failed()
    (advice,) = daemon.advice()
    assert "not retried" in advice
    assert "docker update --restart=no" in advice
    (daemon.root / "containers/db/config.v2.json").write_text("{}")
    daemon.start_failed()
    assert (daemon.started, daemon.advice()) == (["db"], [])


def test_container_that_shares_a_namespace_starts_after_its_owner(daemon: Daemon) -> None:
    daemon.add("sidecar", "container:web")
    daemon.add("web")
    daemon.start_failed()
    assert daemon.started == ["web", "sidecar"]


def test_failure_is_reported_and_does_not_hold_back_the_others(daemon: Daemon) -> None:
    daemon.add("broken")
    daemon.add("web")
    daemon.start_failed()
    assert len(daemon.advice()) == 1
    assert daemon.started == ["web"]


@pytest.mark.parametrize(
    ("error", "is_ours"),
    [
        ('legacy plugin: plugin "weavemesh" not found', True),
        ("dial unix /run/docker/plugins/weavemesh.sock: connect: connection refused", True),
        ("IpamDriver.RequestAddress: the weave agent is not running", True),
        (f"network {'0' * 64} not found", True),
        ("driver failed programming external connectivity on endpoint gateway_1: port is already allocated", False),
        ('error looking up volume plugin nfs: plugin "nfs" not found', False),
        ("error while creating mount source path '/srv/weavemesh'", False),
    ],
)
def test_only_our_own_refusals_are_retried(daemon: Daemon, error: str, is_ours: bool) -> None:
    daemon.add("web", error=error)
    daemon.start_failed()
    assert (daemon.started, daemon.advice()) == (["web"] * is_ours, [])


def test_retries_back_off_and_end_after_a_day(daemon: Daemon) -> None:
    daemon.add("broken")
    for expected_s in (2, 2, 4, 8, 16, 32, 60, 60):
        assert daemon.start_failed() == expected_s
        daemon.now_s += expected_s - 1
        assert daemon.start_failed() == 1
        daemon.now_s += 1
    daemon.now_s = GIVE_UP_S
    assert daemon.start_failed() is None
    assert "failed for a day" in daemon.advice()[0]
    daemon.add("broken", policy="no")
    daemon.start_failed()
    assert daemon.advice() == []


def test_service_with_data_that_runs_elsewhere_is_reported_but_not_started(daemon: Daemon) -> None:
    for service in ("db", "web"):
        daemon.add(service)
        labels = {
            "com.docker.compose.project": "shop",
            "com.docker.compose.config-hash": "1",
            "com.docker.compose.service": service,
        }
        daemon.containers[service]["Config"] = {"Labels": labels}
    assert (daemon.start_failed(), daemon.started) == (None, ["web"])
    assert "has started on server" in daemon.advice()[0]
