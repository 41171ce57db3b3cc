"""Tests that HTTP requests can list the maximum number of peers or policies, and that longer lists are refused."""

import asyncio
from pathlib import Path

import pytest

from adapters.agent.http.form import FIELDS_MAX
from adapters.shared.agent_client import AgentError, send_request
from core.config import TARGETS_MAX
from core.events import Command, CommandReceived, Connect, Forget, PolicyRemove
from core.types import RequestId
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server

ADDRESSES = tuple(f"198.19.{index // 250}.{index % 250 + 1}" for index in range(TARGETS_MAX))
LONG_NAMES = tuple(f"{'n' * 240}{index}" for index in range(TARGETS_MAX))


@pytest.mark.parametrize(
    ("path", "form", "command"),
    [
        ("/connect", [*(("peer", item) for item in ADDRESSES), ("replace", "true")], Connect(ADDRESSES, replace=True)),
        ("/forget", [("peer", item) for item in LONG_NAMES], Forget(LONG_NAMES)),
        (
            "/policies/remove",
            [*(("name", item) for item in LONG_NAMES), ("author", "a")],
            PolicyRemove(LONG_NAMES, "a"),
        ),
    ],
    ids=("connect", "forget", "policy rm"),
)
def test_list_of_the_maximum_length_is_not_truncated(
    tmp_path: Path, path: str, form: list[tuple[str, str]], command: Command
) -> None:
    async def send(_backend: FakeBackend, _get: Get) -> None:
        await asyncio.to_thread(send_request, tmp_path / "control.sock", "POST", path, form)

    assert with_server(tmp_path, (), send) == [CommandReceived(RequestId(1), command)]


def test_too_many_parameters_are_refused_with_the_limit(tmp_path: Path) -> None:
    async def send(_backend: FakeBackend, _get: Get) -> None:
        with pytest.raises(AgentError, match=f"more than {FIELDS_MAX} parameters"):
            await asyncio.to_thread(
                send_request, tmp_path / "control.sock", "POST", "/forget", [("peer", "a")] * 2 * FIELDS_MAX
            )

    assert with_server(tmp_path, (), send) == []
