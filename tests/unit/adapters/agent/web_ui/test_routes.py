"""Tests the web UI's HTTP routes: static files, headers, rejected requests, and the live update stream."""

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import pytest
from aiohttp import ClientSession, ClientTimeout, ClientWebSocketResponse, WSMsgType, WSServerHandshakeError, web

from adapters.agent.http.cross_site import HEADERS, guarded
from adapters.agent.web_ui import event_stream
from adapters.agent.web_ui import routes as paths
from adapters.agent.web_ui.event_stream import DrawMap, EventStream
from adapters.agent.web_ui.past_snapshots import TopologyHistory
from adapters.agent.web_ui.routes import WebUiRoutes
from core.config import Config
from core.types import PeerName
from core.views.topology_map.snapshot import Section
from tests.support.web_ui import LIVE_REQUEST

Test = Callable[[ClientSession, "FakeTopology", WebUiRoutes], Awaitable[None]]


class FakeTopology:
    """A topology map with an adjustable number of entries."""

    def __init__(self) -> None:
        self.count = 1

    def revision(self) -> object:
        return self.count

    async def view(self, compute: Callable[[DrawMap], object]) -> object:
        return compute(self.picture)

    def picture(self) -> Mapping[str, Section]:
        return {
            "host": {"me": {"peer": "p"}},
            "things": {str(index): {"text": "x" * 900} for index in range(self.count)},
        }

    async def rates(self, now_ms: int) -> Mapping[str, tuple[int, int]]:
        return {}

    async def quality(self) -> Mapping[str, tuple[str, str]]:
        return {}


def run(test: Test) -> None:
    async def body() -> None:
        topology = FakeTopology()
        hub = EventStream(topology, spent_s=lambda: 0.0)
        page = WebUiRoutes(hub, TopologyHistory(Config(PeerName("p"), "p"), None))
        app = web.Application()
        for method, path, handler, _ in page.routes():
            app.add_routes([web.route(method, path, guarded(handler, "127.0.0.1"))])
        runner = web.AppRunner(app, handler_cancellation=True, shutdown_timeout=0.1)
        await runner.setup()
        site = web.TCPSite(runner, "127.0.0.1", 0)
        await site.start()
        port = runner.addresses[0][1]
        try:
            async with ClientSession(f"http://127.0.0.1:{port}", timeout=ClientTimeout(20)) as session:
                await test(session, topology, page)
        finally:
            await page.close()
            await runner.cleanup()

    asyncio.run(body())


async def next_event(stream: ClientWebSocketResponse, name: str) -> Any:  # Any: JSON.
    """Return the data of the next event, which must have that name. Only heartbeats may come before it."""
    while (message := await stream.receive_json(timeout=20))["event"] != name:
        assert message["event"] == "heartbeat"
    return message["data"]


async def until_no_clients(page: WebUiRoutes) -> None:
    async with asyncio.timeout(20):
        while page.looking:
            await asyncio.sleep(0.02)


def test_static_files_are_served_with_security_headers_and_etags() -> None:
    async def test(session: ClientSession, _topology: FakeTopology, _page: WebUiRoutes) -> None:
        async with session.get("/") as response:
            assert (response.status, response.content_type) == (200, "text/html")
            assert {name: response.headers[name] for name in HEADERS} == HEADERS
            tag = response.headers["ETag"]
        async with session.get("/", headers={"If-None-Match": tag}) as response:
            assert response.status == 304
        async with session.get("/page/main.mjs") as response:
            assert (response.status, response.content_type) == (200, "text/javascript")

    run(test)


@pytest.mark.parametrize("path", ["nothing", "../routes.py", "%2e%2e/routes.py", "main.mjs/", "%00", "/etc/passwd"])
def test_unknown_paths_and_path_traversal_return_404(path: str) -> None:
    async def test(session: ClientSession, _topology: FakeTopology, _page: WebUiRoutes) -> None:
        async with session.get(f"/page/{path}") as response:
            assert response.status == 404

    run(test)


@pytest.mark.parametrize("path", ["/", "/page/main.mjs", "/picture", "/picture/live", "/picture/then", "/picture/past"])
def test_foreign_host_or_origin_header_returns_403(path: str) -> None:
    async def test(session: ClientSession, _topology: FakeTopology, _page: WebUiRoutes) -> None:
        async with session.get(path, headers={"Host": "evil.example"}) as response:
            assert (response.status, "evil.example" in await response.text()) == (403, True)
        async with session.get(path, headers={"Origin": "http://evil.example"}) as response:
            assert response.status == 403

    run(test)


def test_event_stream_sends_a_snapshot_and_then_diffs() -> None:
    async def test(session: ClientSession, topology: FakeTopology, _page: WebUiRoutes) -> None:
        async with session.ws_connect("/picture/live") as stream:
            assert list((await next_event(stream, "picture"))["picture"]["things"]) == ["0"]
            topology.count = 2
            assert list((await next_event(stream, "change"))["changes"]["things"]["put"]) == ["1"]
        async with session.get("/picture") as response:
            assert len((await response.json())["things"]) == 2

    run(test)


def test_idle_event_stream_sends_heartbeats(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(paths, "HEARTBEAT_S", 0.05)

    async def test(session: ClientSession, _topology: FakeTopology, _page: WebUiRoutes) -> None:
        async with session.ws_connect("/picture/live") as stream:
            names = [(await stream.receive_json())["event"] for _ in range(4)]
            assert names == ["picture", "heartbeat", "heartbeat", "heartbeat"]

    run(test)


def test_websocket_from_another_origin_is_refused() -> None:
    async def test(session: ClientSession, _topology: FakeTopology, page: WebUiRoutes) -> None:
        with pytest.raises(WSServerHandshakeError, match="403"):
            await session.ws_connect("/picture/live", origin="http://evil.example")
        assert page.looking == 0

    run(test)


def test_request_that_is_no_websocket_gets_an_explanation() -> None:
    async def test(session: ClientSession, _topology: FakeTopology, _page: WebUiRoutes) -> None:
        async with session.get("/picture/live") as response:
            assert (response.status, "a reverse proxy must forward it" in await response.text()) == (400, True)

    run(test)


@pytest.mark.parametrize("size", [1, paths.RECEIVED_SIZE_MAX + 1])
def test_client_that_sends_a_message_is_disconnected(size: int, caplog: pytest.LogCaptureFixture) -> None:
    async def test(session: ClientSession, _topology: FakeTopology, page: WebUiRoutes) -> None:
        async with session.ws_connect("/picture/live") as stream:
            await next_event(stream, "picture")
            await stream.send_str("x" * size)
            await until_no_clients(page)

    run(test)
    assert not caplog.records


def test_pings_are_answered_no_faster_than_heartbeats_are_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(paths, "HEARTBEAT_S", 0.05)

    async def test(session: ClientSession, _topology: FakeTopology, _page: WebUiRoutes) -> None:
        async with session.ws_connect("/picture/live", autoping=False) as stream:
            for _ in range(100):
                await stream.ping()
            kinds: list[WSMsgType] = []
            while kinds.count(WSMsgType.PONG) < 10:
                kinds.append((await stream.receive(timeout=20)).type)
                assert not stream.closed
            assert kinds[kinds.index(WSMsgType.PONG) :].count(WSMsgType.TEXT) >= 2

    run(test)


def test_refused_client_that_ignores_the_close_frame_holds_no_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(paths, "HEARTBEAT_S", 0.05)
    monkeypatch.setattr(event_stream, "CLIENTS_MAX", 1)

    async def test(session: ClientSession, _topology: FakeTopology, _page: WebUiRoutes) -> None:
        async with session.ws_connect("/picture/live") as admitted:
            await next_event(admitted, "picture")
            reader, writer = await asyncio.open_connection(*admitted.get_extra_info("peername"))
            with contextlib.closing(writer):
                writer.write(LIVE_REQUEST)
                await reader.readuntil(b"close one of them")
                for _ in range(20):
                    await next_event(admitted, "heartbeat")
                assert reader.at_eof()

    run(test)


def test_client_that_stops_reading_is_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(paths, "STUCK_S", 0.2)

    async def test(session: ClientSession, topology: FakeTopology, page: WebUiRoutes) -> None:
        topology.count = 20_000  # 18 MB, more than all buffers between the server and the client hold
        async with session.head("/picture/live") as response:
            address = ("127.0.0.1", response.url.port)
        with socket.create_connection(address) as client:
            client.sendall(LIVE_REQUEST)
            while not page.looking:
                await asyncio.sleep(0.001)
            await until_no_clients(page)

    run(test)


def test_client_that_leaves_before_the_response_is_not_logged(caplog: pytest.LogCaptureFixture) -> None:
    async def test(session: ClientSession, _topology: FakeTopology, _page: WebUiRoutes) -> None:
        async with session.head("/picture/live") as response:
            for _ in range(8):
                with socket.create_connection(("127.0.0.1", response.url.port)) as client:
                    client.sendall(LIVE_REQUEST)
                await asyncio.sleep(0.01)

    run(test)
    assert not caplog.records


def test_event_streams_are_closed_on_shutdown() -> None:
    async def test(session: ClientSession, _topology: FakeTopology, page: WebUiRoutes) -> None:
        async with session.ws_connect("/picture/live") as stream:
            await next_event(stream, "picture")
            await page.close()
            async with asyncio.timeout(20):
                while (await stream.receive()).type is WSMsgType.TEXT:
                    pass
            assert page.looking == 0

    run(test)


def test_history_request_returns_400_if_the_history_is_disabled() -> None:
    async def test(session: ClientSession, _topology: FakeTopology, _page: WebUiRoutes) -> None:
        async with session.get("/picture/past") as response:
            assert (response.status, "--history-size 0" in await response.text()) == (400, True)

    run(test)
