"""Tests the HTTP routes that return parts of the status report, and the clients' fallback for older agents."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from adapters.agent.http import status_routes
from adapters.shared.agent_client import Agent, AgentTimeouts, fetch_version
from adapters.shared.agent_queries import fetch_peers, fetch_waiting
from core.events import Allocate, CommandReceived
from core.types import RequestId
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server
from tests.unit.core.playbook import Playbook, config

SMALL_ROUTES = ("/version", "/peers", "/waiting", "/alarms")


def waiting_for_a_quorum() -> Playbook:
    playbook = Playbook(config(targets=("192.0.2.1",)))
    playbook.start()
    playbook.happens(CommandReceived(RequestId(1), Allocate("web", "")))
    return playbook


def is_excerpt(part: Any, whole: Any) -> bool:
    if isinstance(part, dict):
        return all(is_excerpt(value, whole[key]) for key, value in part.items())
    if isinstance(part, list):
        return len(part) == len(whole) and all(map(is_excerpt, part, whole))
    return bool(part == whole)


def test_each_excerpt_has_the_fields_and_values_of_the_report(tmp_path: Path) -> None:
    async def scenario(_backend: FakeBackend, get: Get) -> None:
        control = str(tmp_path / "control.sock")
        report = json.loads((await get(control, "GET /report"))[1])
        assert await get(control, "GET /version") == (200, report["Version"])
        for path in SMALL_ROUTES[1:]:
            assert is_excerpt(json.loads((await get(control, f"GET {path}"))[1]), report), path

    with_server(tmp_path, (), scenario, waiting_for_a_quorum())


@pytest.mark.parametrize("is_old_agent", [False, True])
def test_clients_fetch_the_report_only_from_an_older_agent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_old_agent: bool
) -> None:
    missing, routes = SMALL_ROUTES if is_old_agent else ("/report",), status_routes.StatusRoutes.routes
    monkeypatch.setattr(
        status_routes.StatusRoutes,
        "routes",
        lambda self: [route for route in routes(self) if route.path not in missing],
    )
    playbook = waiting_for_a_quorum()

    async def scenario(_backend: FakeBackend, _get: Get) -> None:
        control = tmp_path / "control.sock"
        assert await asyncio.to_thread(fetch_version, control) == config().version
        assert (await asyncio.to_thread(fetch_peers, control))["Router"]["Targets"] == ["192.0.2.1"]
        (pending,) = (await asyncio.to_thread(fetch_waiting, control))["PendingReasons"]
        agent = Agent(str(control), AgentTimeouts(0, 30, None))
        assert (await agent.why_waiting("web"))[1] == pending["Why"] != ""
        assert await agent.alarms() == []

    with_server(tmp_path, (), scenario, playbook)
