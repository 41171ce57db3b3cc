"""Tests the timing of the list-and-watch loop against a slow Kubernetes API server."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from aiohttp import web

from adapters.agent.kubernetes import api_client, watcher
from adapters.agent.kubernetes.api_client import ApiClient, ApiError, Json
from adapters.agent.kubernetes.api_credentials import ApiAccess
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.agent.kubernetes.small_api_server import FakeApiServer


class SlowServer(ApiClient):
    """Responds to a list request only once `may_respond` is set."""

    def __init__(self) -> None:
        super().__init__(ApiAccess("http://127.0.0.1"))
        self.lists = 0
        self.may_respond = asyncio.Event()

    async def items(self, path: str, selector: str = "") -> tuple[list[Json], str]:
        self.lists += 1
        await self.may_respond.wait()
        return [], "1"

    async def watch(self, path: str, version: str, selector: str = "") -> AsyncIterator[tuple[str, Json]]:
        yield "BOOKMARK", {}
        await asyncio.Event().wait()


class FlakyServer(ApiClient):
    """Resets each watch after one event."""

    def __init__(self) -> None:
        super().__init__(ApiAccess("http://127.0.0.1"))

    async def items(self, path: str, selector: str = "") -> tuple[list[Json], str]:
        return [], "1"

    async def watch(self, path: str, version: str, selector: str = "") -> AsyncIterator[tuple[str, Json]]:
        yield "MODIFIED", {"metadata": {"resourceVersion": str(int(version) + 1)}}
        raise ApiError("connection reset")


def test_backoff_is_reset_after_a_watch_delivers_an_event(monkeypatch: pytest.MonkeyPatch) -> None:
    waits: list[float] = []

    async def pause(least_s: float) -> None:
        waits.append(least_s)
        await asyncio.Event().wait() if len(waits) == 4 else await asyncio.sleep(0)

    async def run() -> None:
        ignore = lambda *_: None  # noqa: E731  # short
        task = asyncio.create_task(
            watcher.Watcher(FlakyServer(), "/nodes", "", listed=ignore, changed=ignore, on_error=ignore).run()
        )
        async with asyncio.timeout(UNIT_TIMEOUT_S):
            while len(waits) < 4:
                await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task])

    monkeypatch.setattr(watcher, "pause", pause)
    asyncio.run(run())
    assert len(set(waits)) == 1


class ShortWatchServer(FlakyServer):
    """Closes each watch immediately and without an error, except for the fourth, which stays open."""

    def __init__(self) -> None:
        super().__init__()
        self.watches = 0

    async def watch(self, path: str, version: str, selector: str = "") -> AsyncIterator[tuple[str, Json]]:
        self.watches += 1
        yield "BOOKMARK", {}
        if self.watches == 4:
            await asyncio.Event().wait()


@pytest.mark.parametrize(("is_long", "pauses"), [(True, 0), (False, 3)])
def test_watch_restarts_without_delay_only_if_it_was_long_lived(
    monkeypatch: pytest.MonkeyPatch, is_long: bool, pauses: int
) -> None:
    waits: list[float] = []

    async def pause(least_s: float) -> None:
        waits.append(least_s)

    async def run() -> None:
        server, ignore = ShortWatchServer(), lambda *_: None
        task = asyncio.create_task(
            watcher.Watcher(server, "/nodes", "", listed=ignore, changed=ignore, on_error=ignore).run()
        )
        async with asyncio.timeout(UNIT_TIMEOUT_S):
            while server.watches < 4:
                await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task])

    monkeypatch.setattr(watcher, "pause", pause)
    if is_long:
        monkeypatch.setattr(watcher, "RETRY_MAX_S", 0.0)
    asyncio.run(run())
    assert len(waits) == pauses


def test_relist_request_does_not_restart_a_list_in_progress() -> None:
    async def run() -> None:
        server, listed = SlowServer(), asyncio.Event()
        nodes = watcher.Watcher(
            server, "/nodes", "", listed=lambda *_: listed.set(), changed=lambda *_: None, on_error=lambda _: None
        )
        task = asyncio.create_task(nodes.run())
        for number in (1, 2):
            for _ in range(3):
                nodes.relist()
                for _ in range(10):
                    await asyncio.sleep(0)
            assert server.lists == number
            server.may_respond.set()
            await asyncio.wait_for(listed.wait(), UNIT_TIMEOUT_S)
            await asyncio.sleep(0)
            server.may_respond.clear()
            listed.clear()
        task.cancel()
        await asyncio.wait([task])

    asyncio.run(run())


def test_server_that_hangs_during_a_watch_is_reported_until_it_responds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(api_client, "QUIET_S", 0.05)
    monkeypatch.setattr(watcher, "pause", lambda _: asyncio.sleep(0))

    async def hang(_request: web.Request) -> web.StreamResponse:
        return await asyncio.Future[web.StreamResponse]()

    async def run() -> None:
        errors: asyncio.Queue[str] = asyncio.Queue()
        ignore = lambda *_: None  # noqa: E731  # short
        async with asyncio.timeout(UNIT_TIMEOUT_S), FakeApiServer() as server:
            client = ApiClient(server.access)
            nodes = watcher.Watcher(client, "/nodes", "", listed=ignore, changed=ignore, on_error=errors.put_nowait)
            task = asyncio.create_task(nodes.run())
            await server.wait_for_watch("nodes")
            with monkeypatch.context() as patch:
                patch.setattr(api_client, "ANSWER_S", 0.2)
                server.overrides.extend([hang] * 100)
                while not (error := await errors.get()):
                    continue
            assert error == "no answer in time"
            server.overrides.clear()
            while await errors.get():
                continue
            task.cancel()
            await client.close()

    asyncio.run(run())
