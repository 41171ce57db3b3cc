"""Runs the agent's HTTP server without an agent, and records the events that it would send to the state machine."""

import asyncio
import io
from collections.abc import Awaitable, Callable
from pathlib import Path

import aiohttp

from adapters.agent.http.server import HttpServer
from adapters.agent.http.status_routes import StatusRoutes
from adapters.agent.migration.startup import Migration
from adapters.agent.part import AgentPart
from adapters.agent.requests import Requests
from adapters.agent.wiring.migration import MIGRATION_KERNEL
from adapters.agent.wiring.user_facing import user_facing_parts
from adapters.shared.log import Log
from adapters.shared.options.settings import parse
from core.effects import Answer, Ok
from core.events import ContainerGone, Event
from core.health.drop_counters import Counters
from tests.unit.core.playbook import Playbook

Get = Callable[[str, str], Awaitable[tuple[int, str]]]


class FakeBackend:
    """A fake event loop, kernel and journal that complete every request immediately."""

    history_error = ""
    dns_server_namespace = None
    load_gateway_programs = None

    def __init__(self) -> None:
        self.before_stop: list[object] = []
        self.events = list[Event]()
        self.parts = list[AgentPart]()

    def part[T](self, kind: type[T]) -> T:
        return next(part for part in self.parts if isinstance(part, kind))

    def report(self, event: Event) -> None:
        self.events.append(event)
        if not isinstance(event, ContainerGone):
            asyncio.get_running_loop().call_soon(self.part(Requests).answer, Answer(event.request, Ok("done")))

    async def run_on_kernel_thread[T](self, work: Callable[[], T]) -> T:
        return work()

    def counters(self) -> Counters:
        return Counters()

    def try_join(self, other: str) -> str:
        return f"{other} is no bridge"

    async def all_have_started(self) -> None:
        await self.part(StatusRoutes).run()


def with_server(
    directory: Path,
    args: tuple[str, ...],
    scenario: Callable[[FakeBackend, Get], Awaitable[None]],
    playbook: Playbook | None = None,
    backend: FakeBackend | None = None,
) -> list[Event]:
    """Run `scenario` against a server and return the events that the server sent. `Get` takes a socket and a path."""
    backend = backend or FakeBackend()
    if playbook is None:
        playbook = Playbook()
        playbook.start()
    env = {"WEAVE_RUNTIME_DIR": str(directory)}
    off = ("--name=::1", "--proxy=false", "--http-addr=", "--status-addr=")

    async def get(socket_path: str, path: str) -> tuple[int, str]:
        method, _, path = path.partition(" ")
        async with (
            aiohttp.ClientSession(connector=aiohttp.UnixConnector(socket_path)) as session,
            session.request(method, f"http://weave{path}") as response,
        ):
            return response.status, await response.text()

    async def run() -> None:
        log = Log(None, io.StringIO())
        settings, migration = parse((*off, *args), env), Migration(MIGRATION_KERNEL)
        backend.parts = user_facing_parts(
            settings, playbook.replica, backend, backend, backend, log, migration=migration
        )  # type: ignore[arg-type]  # a fake
        server = backend.part(HttpServer)
        await server.start()
        try:
            await scenario(backend, get)
        finally:
            await server.close()

    asyncio.run(run())
    return backend.events
