"""Sends single requests to the agent's HTTP routes, and shows what reaches the state machine."""

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import aiohttp
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from adapters.agent.part import AgentPart
from adapters.agent.requests import Requests
from core.effects import Ok, Refusal
from core.events import Command, CommandReceived, Event
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server
from tests.unit.core.playbook import Playbook

Form = Sequence[tuple[str, str]]


class Outcome(NamedTuple):
    status: int
    text: str
    sent: list[Event | Command]
    """The events for the state machine; of a `CommandReceived` only its command."""


class ScriptedRequests(Requests):
    """Records commands, and responds with the given replies in turn, and then with empty successes."""

    def __init__(self, *replies: Ok | Refusal) -> None:
        self.commands: list[Command] = []
        self._replies = list(replies)

    async def command(self, command: Command) -> Ok | Refusal:
        self.commands.append(command)
        return self._replies.pop(0) if self._replies else Ok("")


def send(
    directory: Path, line: str, form: Form = (), *, args: Sequence[str] = (), playbook: Playbook | None = None
) -> Outcome:
    """Send `METHOD TARGET` to the control socket of an agent whose state machine replies `done` to everything."""
    method, _, target = line.partition(" ")
    responses = list[tuple[int, str]]()

    async def scenario(backend: FakeBackend, _get: Get) -> None:
        await backend.all_have_started()
        async with (
            aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(directory / "control.sock"))) as session,
            session.request(method, f"http://weave{target}", data=list(form) or None) as response,
        ):
            responses.append((response.status, await response.text()))

    events = with_server(directory, (f"--data-dir={directory}", "--docker-api=", *args), scenario, playbook)
    return Outcome(*responses[0], [event.command if isinstance(event, CommandReceived) else event for event in events])


async def call(part: AgentPart, line: str, form: Form = ()) -> tuple[int, str]:
    """Send `METHOD TARGET` to the routes of one component; return the status and the body."""
    application = web.Application()
    application.add_routes(web.route(*route[:3]) for route in part.routes())
    async with TestClient(TestServer(application)) as client:
        response = await client.request(*line.split(" ", 1), data=list(form) or None)
        return response.status, await response.text()
