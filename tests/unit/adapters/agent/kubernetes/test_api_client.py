"""Tests the Kubernetes API client: paginated lists, watches, and the handling of invalid responses."""

import asyncio
import json
import socket
from collections.abc import Awaitable, Callable

import pytest
from aiohttp import web

from adapters.agent.kubernetes import api_client
from adapters.agent.kubernetes.api_client import GONE, ApiClient, ApiError, version_of
from adapters.agent.kubernetes.api_credentials import ApiAccess
from tests.unit.adapters.agent.kubernetes.small_api_server import FakeApiServer, fixed_response

NODES = "/api/v1/nodes"


def with_client(
    scenario: Callable[[FakeApiServer, ApiClient], Awaitable[None]], version: str = "1.36"
) -> FakeApiServer:
    async def run() -> FakeApiServer:
        async with FakeApiServer(version) as server:
            client = ApiClient(server.access)
            try:
                await scenario(server, client)
            finally:
                await client.close()
            return server

    return asyncio.run(run())


@pytest.mark.parametrize("version", ["1.20", "1.36"])
def test_a_list_is_read_page_by_page(version: str) -> None:
    async def scenario(server: FakeApiServer, client: ApiClient) -> None:
        items, resource_version = await client.items(NODES)
        assert [item["metadata"]["name"] for item in items] == ["dkk1", "dkk2", "dkk3"]
        assert resource_version == server.lists["nodes"]["metadata"]["resourceVersion"]

    server = with_client(scenario, version)
    assert server.requests == [f"GET {NODES}?limit=250", f"GET {NODES}?limit=250&continue=2"]
    assert server.headers[0]["Authorization"] == "Bearer secret"


def test_a_watch_yields_changes_and_bookmarks_until_the_server_ends_it() -> None:
    async def scenario(server: FakeApiServer, client: ApiClient) -> None:
        events = server.recording["pod-events"]
        await server.send_events("pods", *events, {"type": "END", "object": {}})
        received = [(kind, version_of(item)) async for kind, item in client.watch("/api/v1/pods", "0")]
        assert received == [("BOOKMARK", ""), *((event["type"], version_of(event["object"])) for event in events)]

    with_client(scenario)


async def redirect(_request: web.Request) -> web.StreamResponse:
    return web.Response(status=302, headers={"Location": "http://127.0.0.1:9/"})


async def disconnect(request: web.Request) -> web.StreamResponse:
    assert request.transport is not None
    request.transport.close()
    return web.Response()


@pytest.mark.parametrize(
    ("handler", "message"),
    [
        (fixed_response(b"<html>"), "no JSON"),
        (fixed_response(b"[]"), "no object"),
        (fixed_response(b'{"items": 7}'), "no list"),
        (fixed_response(b"[" * 100_000), "no JSON"),
        (fixed_response(b" " * 2_000), "more than 1000 bytes"),
        (
            fixed_response(b'{"kind": "Status", "message": "nodes is forbidden"}', 403),
            "it answers 403: nodes is forbidden",
        ),
        (fixed_response(b"\xff\n" * 9, 500), "it answers 500"),
        (redirect, "it answers 302"),
        (disconnect, "isconnected"),
    ],
)
def test_invalid_response_raises_an_api_error(
    handler: Callable[[web.Request], Awaitable[web.StreamResponse]], message: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(api_client, "ANSWER_SIZE_MAX", 1_000 if message.startswith("more") else 1_000_000)

    async def scenario(server: FakeApiServer, client: ApiClient) -> None:
        server.overrides += [handler, handler]
        with pytest.raises(ApiError, match=message):
            await client.items(NODES)

    with_client(scenario)


@pytest.mark.parametrize(
    ("line", "status"),
    [
        (json.dumps({"type": "ERROR", "object": {"kind": "Status", "code": 410, "message": "too old"}}), GONE),
        (json.dumps({"type": "ERROR", "object": {"code": "x"}}), 0),
        (json.dumps({"type": "ADDED"}), 0),
        ("{", 0),
        ("x" * 2_000, 0),
    ],
)
def test_error_event_or_malformed_event_aborts_the_watch(
    line: str, status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(api_client, "EVENT_SIZE_MAX", 1_000)

    async def scenario(server: FakeApiServer, client: ApiClient) -> None:
        server.overrides.append(fixed_response(line.encode() + (b"" if line[0] == "x" else b"\n")))
        with pytest.raises(ApiError) as caught:
            async for _ in client.watch(NODES, "1"):
                pass
        assert caught.value.status == status

    with_client(scenario)


def test_refused_connection_raises_an_api_error() -> None:
    async def scenario(server: FakeApiServer, client: ApiClient) -> None:
        await server.__aexit__(None, None, None)
        with pytest.raises(ApiError, match="cannot connect: connection refused"):
            await client.items(NODES)

    with_client(scenario)


def test_response_timeout_raises_an_api_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(api_client, "ANSWER_S", 0.05)

    async def never_respond(_request: web.Request) -> web.StreamResponse:
        await asyncio.Event().wait()
        return web.Response()

    async def scenario(server: FakeApiServer, client: ApiClient) -> None:
        server.overrides.append(never_respond)
        with pytest.raises(ApiError, match="no answer in time"):
            await client.items(NODES)

    with_client(scenario)


@pytest.mark.parametrize(
    ("is_unresponsive", "message"),
    [(False, "connection refused$"), (True, r"timed out \(this node calls from 127.0.0.1\).*route")],
)
def test_connect_error_distinguishes_refusal_from_timeout(
    monkeypatch: pytest.MonkeyPatch, is_unresponsive: bool, message: str
) -> None:
    async def request(port: int) -> None:
        client = ApiClient(ApiAccess(f"https://127.0.0.1:{port}"))
        with pytest.raises(ApiError, match=message):
            await client.read("/")
        await client.close()

    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        if is_unresponsive:
            monkeypatch.setattr(api_client, "CONNECT_S", 0.05)
            server.listen()
        asyncio.run(request(server.getsockname()[1]))
