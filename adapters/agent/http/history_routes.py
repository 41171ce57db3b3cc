"""The HTTP routes of `weave at`, which shows a past state, and `weave why`, which explains how a state arose.

They query the history file on a worker thread, so other requests are not blocked.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable

from aiohttp import web

from adapters.agent.http import history_text
from adapters.agent.http.history_text import QueryError
from adapters.agent.http.request_scheduling import BackgroundWork, Busy
from adapters.agent.part import AgentPart, Audience, Route, routes_for
from adapters.agent.status_reader import StatusReader
from adapters.agent.storage.journal import HISTORY_FILE
from adapters.shared.clock import now
from adapters.shared.options.settings import Settings
from core.replica import Replica
from core.views.sole_relay import sole_relay_note
from core.views.why.evidence import LiveState
from crdt.fact import Delta
from crdt.store import Store

WAITING_MAX = 16
"""The maximum number of queued queries. Each reads megabytes, and they run one at a time."""


class HistoryRoutes(AgentPart):
    """The handlers for history queries, which share one worker thread."""

    def __init__(self, settings: Settings, replica: Replica, status: StatusReader | None = None) -> None:
        """`status` measures the links for `weave why HOST`."""
        self._status = status
        self._settings = settings
        self._replica = replica
        self._worker = BackgroundWork("looking", WAITING_MAX)
        self._public_turn = asyncio.Lock()
        """Other users take only one place in the queue, so they cannot keep root out of it."""

    def routes(self) -> Iterable[Route]:
        """Return the routes. Those that read the history require root."""
        yield from routes_for(Audience.ROOT, [("GET", "/at", self._at), ("GET", "/why", self._why)])
        yield Route("GET", "/sole-relay", self._sole_relay, Audience.ROOT)
        yield Route("GET", "/why/public", self._why_without_root, Audience.READERS)

    async def close(self, *, is_final: bool = False) -> None:
        """Cancel queued queries, without waiting for a running one."""
        self._worker.close()

    async def _at(self, request: web.Request) -> web.Response:
        when, what, argument, form = (request.query.get(name, "") for name in ("time", "what", "argument", "format"))
        config, history, now_ms = self._settings.config, self._settings.data / HISTORY_FILE, now().wall_ms
        return await self.answer(lambda: history_text.at(config, history, now_ms, when, what, argument, form=form))

    async def _sole_relay(self, _request: web.Request) -> web.Response:
        """Explain which hosts would lose each other after `weave reset`."""
        graph = self._replica.mesh.topology.session_graph
        return web.Response(text=sole_relay_note(self._replica.facts, graph, self._settings.config.peer))

    async def _why_without_root(self, request: web.Request) -> web.Response:
        async with self._public_turn:
            return await self._why(request, is_root=False)

    async def _why(self, request: web.Request, *, is_root: bool = True) -> web.Response:
        what, form = request.query.get("what", ""), request.query.get("format", "")
        links = {} if self._status is None else await self._status.measure_links()
        served = frozenset(filter(self._replica.zone.is_present, self._replica.facts.peers()))
        agent = LiveState(links, served, self._replica.mesh.dialler.plan)
        # Fact streams are immutable, so the copy is a consistent snapshot for the worker thread.
        store, settings, now_ms = self._replica.store.copy(), self._settings, now().wall_ms
        history = settings.data / HISTORY_FILE if settings.history_size_max else None

        def query() -> str:
            if is_root:
                explanation = history_text.why(settings.config, history, now_ms, _streams(store), what, agent=agent)
            else:
                explanation = history_text.why_without_root(settings.config, now_ms, _streams(store), what, agent)
            return history_text.formatted(explanation, form)

        return await self.answer(query)

    async def answer(self, query: Callable[[], str]) -> web.Response:
        """Run a query on the worker thread; respond with its result, or with 400 if it fails or the queue is full."""
        try:
            return web.Response(text=await self._worker.run(query))
        except (QueryError, Busy) as error:
            return web.Response(status=400, text=f"{error}\n")


def _streams(store: Store) -> list[Delta]:
    return [store.delta_for(origin, 0) for origin in store.origins()]
