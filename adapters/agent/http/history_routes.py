"""The HTTP routes of `weave at`, which shows a past state, and `weave why`, which explains how a state arose.

They query the history file on a worker thread, so other requests are not blocked.
"""

from collections.abc import Callable, Iterable
from functools import partial

from aiohttp import web

from adapters.agent.http import history_text
from adapters.agent.http.history_text import QueryError
from adapters.agent.part import AgentPart, Audience, Route, routes_for
from adapters.agent.status_reader import Lane, StatusReader
from adapters.agent.storage.journal import HISTORY_FILE
from adapters.shared.clock import now
from adapters.shared.options.settings import Settings
from core.views.snapshot import Snapshot
from core.views.sole_relay import sole_relay_note
from core.views.why.evidence import LiveState
from crdt.fact import Delta
from crdt.store import Store


class HistoryRoutes(AgentPart):
    """The handlers for history queries."""

    def __init__(self, settings: Settings, status: StatusReader) -> None:
        self._status = status
        self._settings = settings

    def routes(self) -> Iterable[Route]:
        """Return the routes. Those that read the history require root."""
        yield from routes_for(Audience.ROOT, [("GET", "/at", self._at), ("GET", "/why", self._why)])
        yield Route("GET", "/sole-relay", self._sole_relay, Audience.ROOT)
        yield Route("GET", "/why/public", partial(self._why, is_root=False), Audience.READERS)

    async def _at(self, request: web.Request) -> web.Response:
        when, what, argument, form = (request.query.get(name, "") for name in ("time", "what", "argument", "format"))
        config, history, now_ms = self._settings.config, self._settings.data / HISTORY_FILE, now().wall_ms
        error = self._status.history_error
        return await self._answer(
            request,
            lambda _: history_text.at(config, history, now_ms, when, what, argument, form=form, write_error=error),
        )

    async def _sole_relay(self, request: web.Request) -> web.Response:
        """Explain which hosts would lose each other after `weave reset`."""

        def note(snapshot: Snapshot) -> str:
            return sole_relay_note(snapshot.facts, snapshot.session_graph, snapshot.context.me)

        return web.Response(text=await self._status.view(request, note))

    async def _why(self, request: web.Request, *, is_root: bool = True) -> web.Response:
        what, form, settings = request.query.get("what", ""), request.query.get("format", ""), self._settings
        history = settings.data / HISTORY_FILE if settings.history_size_max else None

        def query(snapshot: Snapshot) -> str:
            streams, now_ms = _streams(snapshot.context.store), snapshot.context.at.wall_ms
            agent = LiveState(
                snapshot.status.link_quality, snapshot.served_peers, snapshot.dial_plan, snapshot=snapshot
            )
            if is_root:
                explanation = history_text.why(settings.config, history, now_ms, streams, what, agent=agent)
            else:
                explanation = history_text.why_without_root(settings.config, now_ms, streams, what, agent)
            return history_text.formatted(explanation, form)

        return await self._answer(request, query)

    async def _answer(self, request: web.Request, query: Callable[[Snapshot], str]) -> web.Response:
        try:
            return web.Response(text=await self._status.view(request, query, Lane.BULK))
        except QueryError as error:
            return web.Response(status=400, text=f"{error}\n")


def _streams(store: Store) -> list[Delta]:
    return [store.delta_for(origin, 0) for origin in store.origins()]
