"""Tests that slow views delay neither commands nor probes nor root, and that every view is up to date."""

import asyncio
import socket
import threading
from collections.abc import Awaitable, Callable
from pathlib import Path

import aiohttp
import pytest

from adapters.agent.http import health_routes, policy_routes, server
from adapters.agent.http.listener import PROBE_CONNECTIONS
from adapters.agent.http.request_scheduling import VIEWS_MAX
from adapters.agent.web_ui import live_source
from core.views import snapshot
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.agent.http.sample_hosts import attach, host_with_web
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.playbook import Playbook

Send = Callable[[str], Awaitable[tuple[int, str]]]
WHY = "/policies/why?from=web&to=10.32.0.9&port="


class Pause:
    """Makes a function wait, in whichever thread calls it, until it is released."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, module: object, name: str) -> None:
        self._has_started, self.release = threading.Event(), threading.Event()
        original = getattr(module, name)

        def paused(*args: object, **kwargs: object) -> object:
            self._has_started.set()
            assert self.release.wait(UNIT_TIMEOUT_S), "something has waited for this view"
            return original(*args, **kwargs)

        monkeypatch.setattr(module, name, paused)

    async def started(self) -> None:
        assert await asyncio.to_thread(self._has_started.wait, UNIT_TIMEOUT_S)


def serve(directory: Path, playbook: Playbook, scenario: Callable[[Send, Send], Awaitable[None]]) -> None:
    """Run a scenario with a client of the read-only port, which takes a path, and one of the control socket."""
    with socket.create_server(("127.0.0.1", 0)) as sock:
        address = f"127.0.0.1:{sock.getsockname()[1]}"

    async def public(path: str) -> tuple[int, str]:
        async with aiohttp.request("GET", f"http://{address}{path}") as response:
            return response.status, await response.text()

    async def run(backend: FakeBackend, get: Get) -> None:
        await backend.all_have_started()
        await scenario(public, lambda line: get(f"{directory}/control.sock", line))

    with_server(directory, (f"--http-addr={address}", f"--data-dir={directory}", "--docker-api="), run, playbook)


def test_full_queue_and_slow_map_affect_neither_probes_nor_root(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pauses = Pause(monkeypatch, live_source, "map_of"), Pause(monkeypatch, policy_routes, "explain_connection")

    async def scenario(public: Send, root: Send) -> None:
        running = [asyncio.create_task(public(path)) for path in ("/picture", f"{WHY}80")]
        for pause in pauses:
            await pause.started()
        queued = [asyncio.create_task(public(f"{WHY}{port}")) for port in range(1, VIEWS_MAX + 2)]
        refusal = f"too many pending requests (limit {VIEWS_MAX}); try again later\n"
        assert await next(asyncio.as_completed(queued)) == (503, refusal)
        for path in ("/healthz", "/readyz", "/status", "/metrics"):
            assert (await public(path))[0] == 200, path
        assert (await public("/healthz?project=shop"))[0] == 404
        for line in ("POST /ip/db", "GET /ps", "GET /holders", "GET /report", "GET /hosts", "GET /healthz"):
            assert (await root(line))[0] == 200, line
        for pause in pauses:
            pause.release.set()
        statuses = sorted(status for status, _ in await asyncio.gather(*running, *queued))
        assert statuses == [200] * (len(running) + VIEWS_MAX) + [503]

    serve(tmp_path, host_with_web().book, scenario)


def test_root_is_never_refused_and_the_plugin_passes_its_lists(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pause = Pause(monkeypatch, policy_routes, "explain_connection")

    async def scenario(_public: Send, root: Send) -> None:
        queued = [asyncio.create_task(root(f"GET {WHY}{port}")) for port in range(1, 2 * VIEWS_MAX)]
        await pause.started()
        for path in ("/ps", "/holders", "/ipam/idle", "/waiting", "/peers", "/alarms", "/docker/data-elsewhere"):
            assert (await root(f"GET {path}"))[0] == 200, path
        pause.release.set()
        assert {status for status, _ in await asyncio.gather(*queued)} == {200}

    serve(tmp_path, host_with_web().book, scenario)


def test_clients_that_wait_for_the_map_leave_connections_for_probes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pause, others_max = Pause(monkeypatch, live_source, "map_of"), 3
    monkeypatch.setattr(server, "PUBLIC_CONNECTIONS_MAX", PROBE_CONNECTIONS + others_max)

    async def scenario(public: Send, _root: Send) -> None:
        clients = [asyncio.create_task(public("/picture")) for _ in range(others_max + 1)]
        assert (await next(asyncio.as_completed(clients)))[0] == 503
        assert [(await public(path))[0] for path in ("/healthz", "/readyz", "/version")] == [200, 200, 503]
        pause.release.set()
        await asyncio.gather(*clients)

    serve(tmp_path, host_with_web().book, scenario)


@pytest.mark.parametrize("path", ["/picture", "/hosts", "/report", "/ps", f"{WHY}80"])
def test_change_during_a_view_appears_only_in_the_next_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, path: str
) -> None:
    host = host_with_web()
    pause = Pause(monkeypatch, snapshot, "with_links")

    async def scenario(public: Send, _root: Send) -> None:
        earlier = asyncio.create_task(public(path))
        await pause.started()
        attach(host, "latecomer", "ethwe", "10.32.0.9/24")
        later = asyncio.create_task(public(path))
        await public("/version")
        pause.release.set()
        responses = await asyncio.gather(earlier, later)
        assert [(status, "latecomer" in text) for status, text in responses] == [(200, False), (200, True)]

    serve(tmp_path, host.book, scenario)


def test_health_is_reused_only_while_no_fact_changes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(health_routes, "REUSE_S", 3_600)
    host = DockerHost()

    async def scenario(public: Send, _root: Send) -> None:
        assert (await public("/healthz?project=shop"))[0] == 404
        host.attach("db")
        host.describe("db", project="shop", service="db")
        assert (await public("/healthz?project=shop"))[0] == 200
        monkeypatch.setattr(host.replica, "snapshot", None)
        assert (await public("/healthz?project=shop"))[0] == 200, "this needs no new snapshot"

    serve(tmp_path, host.book, scenario)
