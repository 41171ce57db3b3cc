"""Tests the routes that add and remove peers."""

from __future__ import annotations

from pathlib import Path

from core.events import CommandReceived, Connect
from core.types import RequestId
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server


def test_connect_rejects_an_invalid_hostname_and_dials_the_other_peers(tmp_path: Path) -> None:
    name = "x" * 64

    async def scenario(_backend: FakeBackend, get: Get) -> None:
        status, text = await get(str(tmp_path / "control.sock"), f"POST /connect?peer={name}&peer=127.0.0.1")
        assert (status, text) == (400, f'cannot find peer "{name}": not a valid host name\n')

    (event,) = with_server(tmp_path, (), scenario)
    assert event == CommandReceived(RequestId(1), Connect(("127.0.0.1",), replace=False))
