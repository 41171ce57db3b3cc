"""Tests the DNS routes: the commands that they send, and the requests that they refuse."""

from __future__ import annotations

from pathlib import Path

from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server


def test_delete_name_returns_a_remark_only_if_requested(tmp_path: Path) -> None:
    async def scenario(_backend: FakeBackend, get: Get) -> None:
        socket_path = str(tmp_path / "control.sock")
        assert await get(socket_path, "DELETE /name/web") == (204, "")
        assert await get(socket_path, "DELETE /name/web?remark=true") == (200, "done")

    with_server(tmp_path, (), scenario)
