"""Tests that clients fetch small parts of the status, and the whole report only from an older agent."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from adapters.agent.http import status_routes
from adapters.shared.agent_client import Agent, AgentTimeouts, fetch_version
from adapters.shared.agent_queries import fetch_peers, fetch_waiting
from tests.unit.adapters.agent.http.sample_hosts import SMALL_ROUTES, waiting_for_a_quorum
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server
from tests.unit.core.playbook import config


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
