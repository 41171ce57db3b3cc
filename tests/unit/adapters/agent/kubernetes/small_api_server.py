"""A fake Kubernetes API server on loopback that replays responses recorded from Kubernetes 1.20 and 1.36.

The recordings hold the initial lists of namespaces, nodes and pods, and all pod events while three pods ran.
"""

import asyncio
import json
import lzma
from collections import deque
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import TracebackType
from typing import Any

from aiohttp import web

from adapters.agent.kubernetes.api_credentials import ApiAccess
from tests.support.timeouts import UNIT_TIMEOUT_S

Json = dict[str, Any]
Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


def recorded(version: str) -> dict[str, Any]:
    """Return the responses that were recorded from an API server of this version."""
    compressed = (Path(__file__).parent / f"recorded-{version}.json.xz").read_bytes()
    recording: dict[str, Any] = json.loads(lzma.decompress(compressed))
    return recording


class FakeApiServer:
    """Serves lists, watches and patches, and can inject faulty responses."""

    def __init__(self, version: str = "1.36") -> None:
        self.recording = recorded(version)
        self.lists: dict[str, Json] = {name: self.recording[name] for name in ("namespaces", "nodes", "pods")}
        self.lists["networkpolicies"] = {"metadata": {"resourceVersion": "1"}, "items": []}
        self.lists["daemonsets"] = {"metadata": {"resourceVersion": "1"}, "items": []}
        self.lists["configmaps"] = {"metadata": {"resourceVersion": "1"}, "items": []}
        self.requests: list[str] = []
        """The method, path and query of each request."""
        self.headers: list[dict[str, str]] = []
        self.patches: list[Json] = []
        self.overrides: deque[Handler] = deque()
        """Handlers that replace the normal ones for the next requests."""
        self.page_size = 2
        self.config_map: Json | None = None
        """The only ConfigMap that this server supports, `kube-system/weave-net`."""
        self.secret: Json | None = None
        """The only Secret, `kube-system/weavenet-generated`."""
        self._changes: dict[str, list[Json]] = {name: [] for name in self.lists}
        self._changed = asyncio.Condition()
        self._watching: list[str] = []
        self.url = ""

    @property
    def access(self) -> ApiAccess:
        """Return the URL and credentials of this server."""
        return ApiAccess(self.url, token="secret")

    async def __aenter__(self) -> FakeApiServer:
        app = web.Application()
        app.router.add_route("*", "/{path:.*}", self._handle)
        self._runner = web.AppRunner(app, shutdown_timeout=0.1, handler_cancellation=True)
        await self._runner.setup()
        site = web.TCPSite(self._runner, "127.0.0.1", 0)
        await site.start()
        self.url = f"http://127.0.0.1:{self._runner.addresses[0][1]}"
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, _e: BaseException | None, _t: TracebackType | None
    ) -> None:
        await self._runner.cleanup()

    async def send_events(self, resource: str, *events: Json) -> None:
        """Send events to all current and future watches of a resource."""
        async with self._changed:
            self._changes[resource] += events
            self._changed.notify_all()

    async def wait_for_watch(self, resource: str) -> None:
        """Wait until a client watches the resource."""
        async with asyncio.timeout(UNIT_TIMEOUT_S), self._changed:
            await self._changed.wait_for(lambda: resource in self._watching)

    async def _handle(self, request: web.Request) -> web.StreamResponse:
        self.requests.append(f"{request.method} {request.path_qs}")
        self.headers.append(dict(request.headers))
        if self.overrides:
            return await self.overrides.popleft()(request)
        if request.method == "PATCH":
            self.patches.append(json.loads(await request.text()))
            return web.json_response({"kind": "Node"})
        resource = request.path.rpartition("/")[2]
        if resource == "weave-net" or (resource, request.method) == ("configmaps", "POST"):
            return await self._object(request, "config_map")
        if resource == "weavenet-generated":
            return await self._object(request, "secret")
        if resource not in self.lists:
            return web.json_response({"kind": "Status", "code": 404, "message": "not found"}, status=404)
        if request.query.get("watch"):
            return await self._watch(request, resource)
        items = [item for item in self.lists[resource]["items"] or () if _matches_selector(item, request)]
        begin = int(request.query.get("continue", "0"))
        end = begin + self.page_size
        meta = {**self.lists[resource]["metadata"], **({"continue": str(end)} if end < len(items) else {})}
        return web.json_response({"kind": "List", "metadata": meta, "items": items[begin:end]})

    async def _object(self, request: web.Request, attribute: str) -> web.StreamResponse:
        """Serve an object with optimistic concurrency, like a real server: updates need the current version."""
        text = await request.text()
        item = getattr(self, attribute)
        if request.method == "GET":
            return web.json_response(item or {"message": "not found"}, status=404 if item is None else 200)
        new = json.loads(text)
        current_version, sent_version = (
            (config_map or {}).get("metadata", {}).get("resourceVersion") for config_map in (item, new)
        )
        if current_version != sent_version:
            return web.json_response({"message": "the object has been modified"}, status=409)
        new["metadata"] = {**new.get("metadata", {}), "resourceVersion": str(int(current_version or 0) + 1)}
        setattr(self, attribute, new)
        return web.json_response(new, status=201 if request.method == "POST" else 200)

    async def _watch(self, request: web.Request, resource: str) -> web.StreamResponse:
        response = web.StreamResponse(headers={"Content-Type": "application/json"})
        await response.prepare(request)
        since, sent, changes = int(request.query["resourceVersion"]), 0, self._changes[resource]
        async with self._changed:
            self._watching.append(resource)
            self._changed.notify_all()
        while True:
            async with self._changed:
                while len(changes) == sent:
                    await self._changed.wait()
                events, sent = changes[sent:], len(changes)
            for event in events:
                if event["type"] == "END":
                    return response
                version = event["object"].get("metadata", {}).get("resourceVersion", str(since + 1))
                if int(version) > since and _matches_selector(event["object"], request):
                    await response.write(json.dumps(event).encode() + b"\n")


def _matches_selector(item: Json, request: web.Request) -> bool:
    """Return whether an object matches the request's field selector."""
    name, _, value = request.query.get("fieldSelector", "").partition("=")
    actual: Any = item
    for part in filter(None, name.split(".")):
        actual = actual.get(part) if isinstance(actual, dict) else None
    return not name or item.get("kind") == "Status" or "uid" not in item.get("metadata", {}) or actual == value


def fixed_response(text: bytes, status: int = 200) -> Handler:
    """Return a handler that responds with a fixed body and status."""

    async def handler(_request: web.Request) -> web.StreamResponse:
        return web.Response(body=text, status=status, content_type="application/json")

    return handler
