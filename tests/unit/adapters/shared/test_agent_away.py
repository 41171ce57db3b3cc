"""Tests that requests wait and retry while the agent is down, and fail with a clear error if it does not return."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from aiohttp import web

from adapters.shared.agent_client import Agent, AgentTimeouts, NotRunning, Refused
from tests.support.timeouts import UNIT_TIMEOUT_S


async def serve(path: Path, answer: Callable[[web.Request], Awaitable[web.StreamResponse]]) -> web.AppRunner:
    app = web.Application()
    app.router.add_route("*", "/{path:.*}", answer)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.UnixSite(runner, str(path)).start()
    return runner


def ask(path: Path, while_asking: Callable[[], Awaitable[None]], *, restart_s: float = UNIT_TIMEOUT_S) -> str:
    """Send a request to the agent, run `while_asking` concurrently, and return the response."""

    async def main() -> str:
        async with asyncio.timeout(UNIT_TIMEOUT_S):
            asking = asyncio.ensure_future(
                Agent(str(path), AgentTimeouts(restart_s, UNIT_TIMEOUT_S, None)).name_server()
            )
            await while_asking()
            return await asking

    return asyncio.run(main())


def test_request_waits_for_the_agent_to_start(tmp_path: Path) -> None:
    path, runners = tmp_path / "control.sock", list[web.AppRunner]()

    async def answer(_: web.Request) -> web.Response:
        return web.Response(text="10.32.0.1\n")

    async def launch() -> None:
        await asyncio.sleep(0.05)
        runners.append(await serve(path, answer))

    assert ask(path, launch) == "10.32.0.1"


def test_request_is_retried_if_the_agent_drops_the_connection(tmp_path: Path) -> None:
    path = tmp_path / "control.sock"
    asked = asyncio.Event()

    async def die(request: web.Request) -> web.Response:
        if not asked.is_set():
            asked.set()
            assert request.transport is not None
            request.transport.abort()
        return web.Response(text="10.32.0.2\n")

    async def launch() -> None:
        await serve(path, die)
        await asked.wait()

    assert ask(path, launch) == "10.32.0.2"


def test_request_fails_with_launch_advice_if_the_agent_stays_down(tmp_path: Path) -> None:
    async def nothing() -> None:
        return

    with pytest.raises(NotRunning, match=r"has been unreachable for 0.2 s: .*'weave launch'"):
        ask(tmp_path / "control.sock", nothing, restart_s=0.2)
    with pytest.raises(NotRunning, match="is not running; start it with 'weave launch'"):
        ask(tmp_path / "control.sock", nothing, restart_s=0)


def test_http_400_from_the_agent_is_raised_as_a_refusal(tmp_path: Path) -> None:
    path = tmp_path / "control.sock"

    async def refuse(_: web.Request) -> web.Response:
        return web.Response(status=400, text="no")

    async def launch() -> None:
        await serve(path, refuse)

    with pytest.raises(Refused, match="no"):
        ask(path, launch)
