"""Tests how the agent learns of containers on the plugin's networks: from the plugin's request, and from Docker."""

import errno
import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from adapters.agent.runtimes.docker import containers
from adapters.agent.runtimes.docker.containers import DockerContainers, NamespaceSetup
from adapters.agent.runtimes.docker.gateway_rules import GatewayRules
from adapters.agent.runtimes.docker.start_hold import StartHold
from adapters.agent.runtimes.docker.watcher import ContainerWatcher
from adapters.shared.docker.container import DockerContainer, parse_container
from adapters.shared.docker.describer import Describer
from adapters.shared.docker.networks import DRIVERS, Join
from core.events import Event, PolicySet
from datapath.gateway_guard import GatewayGuard
from tests.unit.adapters.agent.host_settings import host_settings
from tests.unit.adapters.agent.http.route_requests import call
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.adapters.agent.runtimes.docker.fake_port_hold import FakePortHold
from tests.unit.core.containers.docker_host import DockerHost

ID = "c" * 64
POLICY = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "db"},
    "spec": {"podSelector": {"matchLabels": {"app": "db"}}},
}


class Docker:
    """A daemon with one container, on the network `back` with this driver."""

    def __init__(self, driver: str) -> None:
        self._driver = driver

    async def volumes(self) -> tuple[str, ...]:
        return ()

    async def existing(self) -> tuple[str, ...]:
        return (ID,)

    async def container(self, _name: str) -> DockerContainer:
        networks = {"Networks": {"back": {"EndpointID": "e" * 64, "IPAddress": "10.40.1.2", "IPPrefixLen": 24}}}
        return parse_container({"Id": ID, "State": {"Running": True}, "Config": {}, "NetworkSettings": networks})

    async def network(self, name: str) -> dict[str, str]:
        return {"Name": name, "Driver": self._driver}


@pytest.mark.parametrize(
    ("endpoint", "has_dns", "status", "relays"),
    [("e" * 64, True, 204, ["/run/sandbox"]), ("e" * 64, False, 204, []), ("../e", True, 400, [])],
    ids=["with DNS", "without DNS", "malformed"],
)
def test_relay_is_installed_before_the_response(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, endpoint: str, has_dns: bool, status: int, relays: list[str]
) -> None:
    installed = []

    async def install(_key: str, netns: str) -> None:
        installed.append(netns)

    async def test() -> None:
        dns = SimpleNamespace(install=install) if has_dns else None
        replica = DockerHost().replica
        setup = NamespaceSetup(dns, print, StartHold(replica, FakePortHold()), GatewayGuard)
        part = DockerContainers(host_settings(tmp_path), replica, report=print, log=print, setup=setup)
        await part.start()
        join = Join(endpoint, "n1", "weave", True, "/run/sandbox", str(tmp_path))
        response = await call(part, "POST /docker/join", [(key, str(value)) for key, value in join._asdict().items()])
        assert (response[0], installed) == (status, relays)

    monkeypatch.setattr(containers, "_docker_of", lambda _settings: Docker("weave"))
    run(test)


@pytest.mark.parametrize(
    ("has_policy", "fault", "status"),
    [(True, "", 204), (True, "labels", 409), (True, "kernel", 409), (False, "labels", 204)],
)
def test_container_does_not_start_without_its_policies(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_policy: bool, fault: str, status: int
) -> None:
    host, join = DockerHost(), Join("e" * 64, "n1", "weave", True, "/run/sandbox", str(tmp_path), ID)
    if has_policy:
        host.command(PolicySet((json.dumps(POLICY),), "root"))
    host.plug(f"endpoint-{join.endpoint}", "10.32.0.7/24")
    labels = {"app": "db", **({"é" * 300: "too long"} if fault == "labels" else {})}
    (files := tmp_path / "containers" / ID).mkdir(parents=True)
    (files / "config.v2.json").write_text(json.dumps({"Name": "/db", "Config": {"Labels": labels}}))
    (files / "hostconfig.json").write_text("{}")

    def report(event: Event) -> None:
        host.happens(event)
        if fault != "kernel":
            host.settle()

    async def test() -> None:
        setup = NamespaceSetup(None, print, StartHold(host.replica, FakePortHold()), GatewayGuard)
        part = DockerContainers(host_settings(tmp_path), host.replica, report=report, log=print, setup=setup)
        await part.start()
        response = await call(part, "POST /docker/join", [(key, str(value)) for key, value in join._asdict().items()])
        assert response[0] == status

    monkeypatch.setattr(containers, "_docker_of", lambda _settings: Docker("weave"))
    monkeypatch.setattr(containers, "POLICY_S", 0.01)
    run(test)


@pytest.mark.parametrize(("driver", "is_ours"), [("weavemesh", True), ("renamed", True), ("bridge", False)])
def test_network_is_recognised_by_its_driver(driver: str, is_ours: bool) -> None:
    async def test() -> None:
        reports = []
        rules = GatewayRules(Docker(driver), print, print)
        describer = Describer("weave.local.", drivers=(*DRIVERS, "renamed"))
        watcher = ContainerWatcher(Docker(driver), describer, reports.append, print, gateway_rules=rules)
        await watcher.look()
        await watcher.settle()
        assert {item.network: item.is_ours for item in reports[-1].container.endpoints}["back"] == is_ours

    run(test)


def test_container_does_not_start_if_its_ports_cannot_be_held(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    host, ports, join = DockerHost(), FakePortHold(), Join("e" * 64, "n1", "weave", True, "/run/sandbox", str(tmp_path))
    host.command(PolicySet((json.dumps(POLICY),), "root"))
    host.plug(f"endpoint-{join.endpoint}", "10.32.0.7/24")
    ports.error = OSError(errno.EOPNOTSUPP, "not supported")

    async def test() -> None:
        setup = NamespaceSetup(None, print, StartHold(host.replica, ports), GatewayGuard)
        part = DockerContainers(host_settings(tmp_path), host.replica, report=print, log=print, setup=setup)
        await part.start()
        response = await call(part, "POST /docker/join", [(key, str(value)) for key, value in join._asdict().items()])
        assert (response[0], "CONFIG_NF_TABLES_BRIDGE" in response[1]) == (409, True)

    monkeypatch.setattr(containers, "_docker_of", lambda _settings: Docker("weave"))
    run(test)


@pytest.mark.parametrize(("direction", "status"), [("Ingress", 204), ("Egress", 409)])
def test_container_with_an_egress_policy_does_not_start_on_a_kernel_that_clears_marks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, direction: str, status: int
) -> None:
    host, join = DockerHost(clears_marks=True), Join("e" * 64, "n1", "weave", True, "/run/sandbox", str(tmp_path), ID)
    host.command(PolicySet((json.dumps({**POLICY, "spec": {"podSelector": {}, "policyTypes": [direction]}}),), "root"))
    host.plug(f"endpoint-{join.endpoint}", "10.32.0.7/24")
    (files := tmp_path / "containers" / ID).mkdir(parents=True)
    (files / "config.v2.json").write_text(json.dumps({"Name": "/db", "Config": {}}))
    (files / "hostconfig.json").write_text("{}")

    def report(event: Event) -> None:
        host.happens(event)
        host.settle()

    async def test() -> None:
        setup = NamespaceSetup(None, print, StartHold(host.replica, FakePortHold()), GatewayGuard)
        part = DockerContainers(host_settings(tmp_path), host.replica, report=report, log=print, setup=setup)
        await part.start()
        response = await call(part, "POST /docker/join", [(key, str(value)) for key, value in join._asdict().items()])
        assert (response[0], "upgrade to Linux 5.14" in (response[1] or "")) == (status, status == 409)

    monkeypatch.setattr(containers, "_docker_of", lambda _settings: Docker("weave"))
    run(test)
