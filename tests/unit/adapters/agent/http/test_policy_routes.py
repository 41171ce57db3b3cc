"""Tests the routes for network policies."""

import asyncio
import json
from pathlib import Path
from urllib.parse import urlencode

import pytest

from core.events import PolicySet
from core.policy.registry import POLICIES_MAX
from tests.unit.adapters.agent.http.route_requests import send
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server
from tests.unit.core.policy.policy_host import policy


def test_policies_up_to_the_limit_are_applied_together_and_more_are_refused(tmp_path: Path) -> None:
    form = [("author", "anna"), *[("document", "{}")] * POLICIES_MAX]
    assert send(tmp_path, "POST /policies", form) == (204, "", [PolicySet(("{}",) * POLICIES_MAX, "anna")])
    status, text, sent = send(tmp_path, "POST /policies", [*form, ("document", "{}")])
    assert (status, f"limit of {POLICIES_MAX} policies" in text, sent) == (413, True, [])


def test_concurrent_previews_each_report_their_own_file_and_apply_nothing(tmp_path: Path) -> None:
    async def preview(get: Get, name: str) -> None:
        query = urlencode({"document": policy(name, {}, "shop")})
        _, text = await get(f"{tmp_path}/control.sock", f"POST /policies/preview?{query}")
        assert json.loads(text)["Lines"][0] == f"shop/{name} selects no container"

    async def scenario(_backend: FakeBackend, get: Get) -> None:
        await asyncio.gather(*(preview(get, name) for name in ("db", "web", "cache", "queue")))

    assert with_server(tmp_path, (), scenario) == []


def test_drops_that_cannot_be_read_return_503(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_backend: FakeBackend) -> None:
        raise OSError("no such map")

    monkeypatch.setattr(FakeBackend, "policy_drops", fail, raising=False)
    expected = "cannot read the dropped packets from the kernel: no such map\n"
    assert send(tmp_path, "GET /policies/drops") == (503, expected, [])
