"""Tests that requests wait and retry while the agent is down, and fail with a clear error if it does not return."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from aiohttp import web

from adapters.shared.agent_client import Agent, AgentError, AgentTimeouts, NotRunning, Refused
from adapters.shared.agent_queries import Connection
from tests.support.timeouts import UNIT_TIMEOUT_S


async def serve(path: Path, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]) -> web.AppRunner:
    app = web.Application()
    app.router.add_route("*", "/{path:.*}", handler)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.UnixSite(runner, str(path)).start()
    return runner


def query_agent(path: Path, while_pending: Callable[[], Awaitable[None]], *, restart_s: float = UNIT_TIMEOUT_S) -> str:
    """Send a request to the agent, run `while_pending` concurrently, and return the response."""

    async def main() -> str:
        async with asyncio.timeout(UNIT_TIMEOUT_S):
            pending = asyncio.ensure_future(
                Agent(str(path), AgentTimeouts(restart_s, UNIT_TIMEOUT_S, None)).dns_server()
            )
            await while_pending()
            return await pending

    return asyncio.run(main())


def test_request_waits_for_the_agent_to_start(tmp_path: Path) -> None:
    path, runners = tmp_path / "control.sock", list[web.AppRunner]()

    async def handler(_: web.Request) -> web.Response:
        return web.Response(text="10.32.0.1\n")

    async def launch() -> None:
        await asyncio.sleep(0.05)
        runners.append(await serve(path, handler))

    assert query_agent(path, launch) == "10.32.0.1"


def test_request_is_retried_if_the_agent_drops_the_connection(tmp_path: Path) -> None:
    path = tmp_path / "control.sock"
    received = asyncio.Event()

    async def drop_first_request(request: web.Request) -> web.Response:
        if not received.is_set():
            received.set()
            assert request.transport is not None
            request.transport.abort()
        return web.Response(text="10.32.0.2\n")

    async def launch() -> None:
        await serve(path, drop_first_request)
        await received.wait()

    assert query_agent(path, launch) == "10.32.0.2"


def test_request_fails_with_launch_advice_if_the_agent_stays_down(tmp_path: Path) -> None:
    async def nothing() -> None:
        return

    with pytest.raises(NotRunning, match=r"has been unreachable for 0.2 s: .*'weave launch --resume'"):
        query_agent(tmp_path / "control.sock", nothing, restart_s=0.2)
    with pytest.raises(NotRunning, match="is not running; start it with 'weave launch --resume'"):
        query_agent(tmp_path / "control.sock", nothing, restart_s=0)


def test_http_400_from_the_agent_is_raised_as_a_refusal(tmp_path: Path) -> None:
    path = tmp_path / "control.sock"

    async def refuse(_: web.Request) -> web.Response:
        return web.Response(status=400, text="no")

    async def launch() -> None:
        await serve(path, refuse)

    with pytest.raises(Refused, match="no"):
        query_agent(path, launch)


@pytest.mark.parametrize(
    ("states", "text"),
    [
        (["failed"], r"not reached any other host \(such as host1:6783\)"),
        (["failed", "established"], "did not respond"),
        ([], "did not respond"),
    ],
)
def test_allocation_that_times_out_says_if_no_peer_was_reached(tmp_path: Path, states: list[str], text: str) -> None:
    async def handler(request: web.Request) -> web.Response:
        if request.path != "/peers":
            await asyncio.Event().wait()
        connections = [Connection(Address="host1:6783", State=state) for state in states]
        return web.json_response({"Router": {"Connections": connections}})

    async def main() -> None:
        await serve(tmp_path / "s", handler)
        await Agent(str(tmp_path / "s"), AgentTimeouts(0, UNIT_TIMEOUT_S, 0.01)).allocate("c1", "10.32.0.0/12")

    with pytest.raises(AgentError, match=text):
        asyncio.run(main())
