"""A fake Kubernetes API server on loopback that replays responses recorded from Kubernetes 1.20 and 1.36.

The recordings hold the initial lists of namespaces, nodes and pods, and all pod events while three pods ran.
"""

from __future__ import annotations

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
Oddity = Callable[[web.Request], Awaitable[web.StreamResponse]]


def recorded(version: str) -> dict[str, Any]:
    """Return the responses that were recorded from an API server of this version."""
    packed = (Path(__file__).parent / f"recorded-{version}.json.xz").read_bytes()
    found: dict[str, Any] = json.loads(lzma.decompress(packed))
    return found


class SmallApiServer:
    """Serves lists, watches and patches, and can inject faulty responses."""

    def __init__(self, version: str = "1.36") -> None:
        self.recording = recorded(version)
        self.lists: dict[str, Json] = {name: self.recording[name] for name in ("namespaces", "nodes", "pods")}
        self.lists["networkpolicies"] = {"metadata": {"resourceVersion": "1"}, "items": []}
        self.lists["daemonsets"] = {"metadata": {"resourceVersion": "1"}, "items": []}
        self.asked: list[str] = []
        """The method, path and query of each request."""
        self.headers: list[dict[str, str]] = []
        self.patches: list[Json] = []
        self.odd: deque[Oddity] = deque()
        """Handlers that replace the normal ones for the next requests."""
        self.page_size = 2
        self.config_map: Json | None = None
        """The only ConfigMap that this server supports, `kube-system/weave-net`."""
        self._changes: dict[str, list[Json]] = {name: [] for name in self.lists}
        self._changed = asyncio.Condition()
        self._watching: list[str] = []
        self.url = ""

    @property
    def access(self) -> ApiAccess:
        """Return the URL and credentials of this server."""
        return ApiAccess(self.url, token="secret")

    async def __aenter__(self) -> SmallApiServer:
        app = web.Application()
        app.router.add_route("*", "/{path:.*}", self._answer)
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

    async def tell(self, what: str, *events: Json) -> None:
        """Send events to all current and future watches of a resource."""
        async with self._changed:
            self._changes[what] += events
            self._changed.notify_all()

    async def watched(self, what: str) -> None:
        """Wait until a client watches the resource."""
        async with asyncio.timeout(UNIT_TIMEOUT_S), self._changed:
            await self._changed.wait_for(lambda: what in self._watching)

    async def _answer(self, request: web.Request) -> web.StreamResponse:
        self.asked.append(f"{request.method} {request.path_qs}")
        self.headers.append(dict(request.headers))
        if self.odd:
            return await self.odd.popleft()(request)
        if request.method == "PATCH":
            self.patches.append(json.loads(await request.text()))
            return web.json_response({"kind": "Node"})
        what = request.path.rpartition("/")[2]
        if what in ("configmaps", "weave-net"):
            return await self._config_map(request)
        if what not in self.lists:
            return web.json_response({"kind": "Status", "code": 404, "message": "not found"}, status=404)
        if request.query.get("watch"):
            return await self._watch(request, what)
        items = [item for item in self.lists[what]["items"] or () if _is_meant(item, request)]
        begin = int(request.query.get("continue", "0"))
        end = begin + self.page_size
        meta = {**self.lists[what]["metadata"], **({"continue": str(end)} if end < len(items) else {})}
        return web.json_response({"kind": "List", "metadata": meta, "items": items[begin:end]})

    async def _config_map(self, request: web.Request) -> web.StreamResponse:
        """Serve the ConfigMap with optimistic concurrency, like a real server: updates need the current version."""
        item = self.config_map
        if request.method == "GET":
            return web.json_response(item or {"message": "not found"}, status=404 if item is None else 200)
        new = json.loads(await request.text())
        now, seen = ((one or {}).get("metadata", {}).get("resourceVersion") for one in (item, new))
        if now != seen:
            return web.json_response({"message": "the object has been modified"}, status=409)
        new["metadata"] = {**new.get("metadata", {}), "resourceVersion": str(int(now or 0) + 1)}
        self.config_map = new
        return web.json_response(new, status=201 if request.method == "POST" else 200)

    async def _watch(self, request: web.Request, what: str) -> web.StreamResponse:
        response = web.StreamResponse(headers={"Content-Type": "application/json"})
        await response.prepare(request)
        since, sent, changes = int(request.query["resourceVersion"]), 0, self._changes[what]
        async with self._changed:
            self._watching.append(what)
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
                if int(version) > since and _is_meant(event["object"], request):
                    await response.write(json.dumps(event).encode() + b"\n")


def _is_meant(item: Json, request: web.Request) -> bool:
    """Return whether an object matches the request's field selector."""
    name, _, value = request.query.get("fieldSelector", "").partition("=")
    found: Any = item
    for part in filter(None, name.split(".")):
        found = found.get(part) if isinstance(found, dict) else None
    return not name or item.get("kind") == "Status" or "uid" not in item.get("metadata", {}) or found == value


def says(text: bytes, status: int = 200) -> Oddity:
    """Return a handler that responds with a fixed body and status."""

    async def answer(_request: web.Request) -> web.StreamResponse:
        return web.Response(body=text, status=status, content_type="application/json")

    return answer
