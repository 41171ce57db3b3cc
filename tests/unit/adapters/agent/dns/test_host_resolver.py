"""Tests when the agent and its subcommands configure systemd-resolved. The real one is never contacted."""

import asyncio
import json
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from adapters.agent.dns.host_resolver import HostResolver
from adapters.agent.subcommands import docker_containers
from adapters.agent.subcommands.stop_and_reset import stop, uninstall
from adapters.agent.wiring import leftovers
from adapters.shared.agent_process import write_options
from adapters.shared.dns import systemd_resolved
from adapters.shared.dns.host_lookup import check_host_lookup
from adapters.shared.dns.systemd_resolved import Registration
from adapters.shared.options.settings import parse
from core.attach.exposure import HOST_NETNS
from core.events import AttachRequested
from core.kernel.plan import EXPOSED
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server
from tests.unit.core.services.service_host import Host

KUBECONFIG = {
    "current-context": "c",
    "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
    "users": [{"name": "c", "user": {"token": "t"}}],
    "clusters": [{"name": "c", "cluster": {"server": "http://127.0.0.1:1"}}],
}
"""Nothing connects to this server, because the node's components are never started."""


@pytest.fixture
def requests(monkeypatch: pytest.MonkeyPatch) -> list[Sequence[str]]:
    """Return the zones of each request to configure systemd-resolved."""
    requests = list[Sequence[str]]()

    def reconcile(_bridge: str, zones: Sequence[str]) -> Registration:
        requests.append(zones)
        return Registration.REGISTERED if zones else Registration.NOT_WANTED

    monkeypatch.setattr(systemd_resolved, "reconcile", reconcile)
    return requests


def options(directory: Path, *, is_node: bool) -> tuple[str, ...]:
    node = ("--node=one", f"--kubeconfig={directory}/kubeconfig", "--metrics-addr=") if is_node else ()
    return (f"--data-dir={directory}", f"--docker-api=unix://{directory}/docker.sock", *node)


@pytest.mark.parametrize("is_node", [False, True])
def test_only_an_agent_outside_kubernetes_configures_the_resolver(
    tmp_path: Path, requests: list[Sequence[str]], is_node: bool
) -> None:
    (tmp_path / "kubeconfig").write_text(json.dumps(KUBECONFIG))

    async def scenario(backend: FakeBackend, _get: Get) -> None:
        tasks = [asyncio.create_task(part.run()) for part in backend.parts if isinstance(part, HostResolver)]
        control_socket = parse(("--name=::1",), {"WEAVE_RUNTIME_DIR": str(tmp_path)}).socket
        assert await asyncio.to_thread(check_host_lookup, control_socket) is None
        for task in tasks:
            task.cancel()

    with_server(tmp_path, options(tmp_path, is_node=is_node), scenario)
    assert bool(requests) != is_node


@pytest.mark.parametrize("is_node", [False, True])
def test_stopping_and_uninstalling_undo_the_registration_except_on_a_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, requests: list[Sequence[str]], is_node: bool
) -> None:
    monkeypatch.setenv("WEAVE_RUNTIME_DIR", str(tmp_path))
    for module, name in (
        (leftovers, "stop_leftovers"),
        (docker_containers, "restore_dns_servers"),
        (docker_containers, "release"),
    ):
        monkeypatch.setattr(module, name, lambda _: None)
    write_options(tmp_path, ["--name=::1", *options(tmp_path, is_node=is_node)])
    assert (stop([]), uninstall([])) == (0, 0)
    assert requests == ([] if is_node else [(), ()])


@pytest.mark.parametrize("is_listening", [False, True])
def test_zones_are_registered_only_while_our_server_has_the_port(
    requests: list[Sequence[str]], is_listening: bool
) -> None:
    host = Host()
    host.send_request(lambda request: AttachRequested(request, *EXPOSED, HOST_NETNS, ("10.2.0.1/24",), False))

    async def serve_host(*, is_on: bool) -> bool:
        return is_on and is_listening

    async def run() -> None:
        dns_server: Any = SimpleNamespace(serve_host=serve_host)
        resolver = HostResolver(host.book.replica, dns_server, lambda *_: None)
        task = asyncio.create_task(resolver.run())
        await resolver.settle()
        task.cancel()

    asyncio.run(run())
    assert requests[-1] == (("weave.local", "0.2.10.in-addr.arpa") if is_listening else ())
