"""Tests the parameters of `/healthz`, and what it reveals on the metrics address."""

import socket
from pathlib import Path

import aiohttp
import pytest

from core.config import SeedMode
from core.events import DialFailed
from core.health.problems import Problem
from tests.unit.adapters.agent.http.route_requests import send
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server
from tests.unit.core.playbook import Playbook, config


@pytest.mark.parametrize(
    ("query", "status", "text"),
    [
        ("level=error", 200, '"healthy": true'),
        ("level=warn", 400, "use error or warning"),
        ("level=error&level=warning", 400, "exactly one value"),
        ("project=", 400, "exactly one value"),
        ("projcet=shop", 400, "unknown parameter 'projcet'"),
        ("project=shop", 404, "no Compose project 'shop'"),
    ],
)
def test_parameters_are_validated(tmp_path: Path, query: str, status: int, text: str) -> None:
    outcome = send(tmp_path, f"GET /healthz?{query}")
    assert (outcome.status, text in outcome.text) == (status, True), outcome.text


def test_starting_agent_is_not_healthy(tmp_path: Path) -> None:
    async def scenario(_backend: FakeBackend, get: Get) -> None:
        assert await get(f"{tmp_path}/control.sock", "HEAD /healthz") == (503, "")

    with_server(tmp_path, (), scenario)


@pytest.mark.parametrize("options", [["--metrics-addr"], ["--metrics-addr", "--status-addr"]])
def test_metrics_address_returns_only_counts_and_refuses_projects(tmp_path: Path, options: list[str]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as sock:
        address = f"127.0.0.1:{sock.getsockname()[1]}"
    playbook = Playbook(config(targets=("192.0.2.1",), seed=SeedMode("consensus")))
    playbook.start()
    playbook.happens(DialFailed("192.0.2.1", "connection refused", Problem.CONNECTION_REFUSED))
    counts = [{"kind": kind, "level": "warning", "count": 1} for kind in ("dns-listener", "connection-refused")]

    async def scenario(backend: FakeBackend, get: Get) -> None:
        await backend.all_have_started()
        async with aiohttp.request("GET", f"http://{address}/healthz") as response:
            assert (response.status, await response.json()) == (503, {"healthy": False, "counts": counts})
        for path, status in (("/healthz?project=shop", 400), ("/report", 200 if "--status-addr" in options else 404)):
            async with aiohttp.request("GET", f"http://{address}{path}") as response:
                assert response.status == status
        assert "192.0.2.1" in (await get(f"{tmp_path}/control.sock", "GET /healthz"))[1]

    with_server(tmp_path, tuple(f"{option}={address}" for option in options), scenario, playbook)
