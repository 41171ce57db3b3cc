"""The HTTP routes that preview `weave rmpeer` and `weave reset`.

They are routes of their own, so that a preview can never be taken for the command itself.
"""

from collections.abc import Callable, Iterable
from functools import partial

from aiohttp import web

from adapters.agent.http.commands import answer
from adapters.agent.http.sanitize import plain
from adapters.agent.part import AgentPart, Audience, Route
from adapters.agent.status_reader import Lane, StatusReader
from core.effects import Refusal
from core.views.departure_preview import DeparturePreview, removal_preview, reset_preview
from core.views.snapshot import Snapshot


class DepartureRoutes(AgentPart):
    """The handlers of the previews. They change nothing."""

    def __init__(self, status: StatusReader) -> None:
        self._status = status

    def routes(self) -> Iterable[Route]:
        """Return the routes, which require root, as the commands do."""
        yield Route("GET", "/previews/reset", partial(self._show, reset_preview), Audience.ROOT)
        yield Route("GET", "/previews/rmpeer", self._show_removal, Audience.ROOT)

    async def _show_removal(self, request: web.Request) -> web.Response:
        names = tuple(request.query.getall("peer", ()))
        if not names:
            return answer(Refusal("the parameter peer is missing"))
        return await self._show(partial(removal_preview, names=names), request)

    async def _show(self, view: Callable[[Snapshot], DeparturePreview | Refusal], request: web.Request) -> web.Response:
        preview = await self._status.view(request, view, Lane.BULK)
        if isinstance(preview, Refusal):
            return answer(preview)
        return web.json_response({"Lines": list(map(plain, preview.lines)), "Obstacle": plain(preview.obstacle)})
