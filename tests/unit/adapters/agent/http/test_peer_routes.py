"""Tests the routes that add and remove peers."""

import asyncio
from pathlib import Path
from urllib.parse import quote

import pytest

from adapters.agent.http.peer_routes import PeerRoutes
from adapters.shared.join_token import MISPLACED, encode
from core.effects import Ok, Refusal
from core.events import CommandReceived, Connect, Leave, Prime, RemovePeers
from core.types import RequestId
from tests.unit.adapters.agent.http.route_requests import ScriptedRequests, call
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server


def test_connect_rejects_an_invalid_hostname_and_dials_the_other_peers(tmp_path: Path) -> None:
    name = "x" * 64

    async def scenario(_backend: FakeBackend, get: Get) -> None:
        status, text = await get(str(tmp_path / "control.sock"), f"POST /connect?peer={name}&peer=127.0.0.1")
        assert status == 400
        assert text == f'cannot find peer "{name}": not a valid host name\nthe other peers were added: 127.0.0.1\n'

    (event,) = with_server(tmp_path, (), scenario)
    assert event == CommandReceived(RequestId(1), Connect(("127.0.0.1",), replace=False))


@pytest.mark.parametrize("line", ["POST /connect?peer=", "POST /forget?peer=", "DELETE /peer/host2?also="])
def test_token_in_place_of_a_peer_reaches_neither_the_state_machine_nor_the_response(line: str) -> None:
    requests = ScriptedRequests()
    assert asyncio.run(call(PeerRoutes(requests, lambda: False), line + quote(encode("secret", "127.0.0.1")))) == (
        400,
        f"{MISPLACED}\n",
    )
    assert requests.commands == []


def test_replace_without_peers_forgets_all_targets() -> None:
    requests = ScriptedRequests()
    assert asyncio.run(call(PeerRoutes(requests, lambda: False), "POST /connect?replace=true")) == (200, "")
    assert requests.commands == [Connect((), replace=True)]


def test_rmpeer_waits_until_the_agent_has_caught_up() -> None:
    requests = ScriptedRequests(Ok(""), Ok("256 IPs"))
    assert asyncio.run(call(PeerRoutes(requests, lambda: True), "DELETE /peer/a?also=b&force=true")) == (200, "256 IPs")
    assert requests.commands == [Prime(), RemovePeers(("a", "b"), force=True)]


def test_an_agent_that_has_caught_up_does_not_wait() -> None:
    requests = ScriptedRequests(Refusal("no other host"))
    assert asyncio.run(call(PeerRoutes(requests, lambda: False), "DELETE /peer")) == (400, "no other host\n")
    assert requests.commands == [Leave()]
