"""Serves `/healthz`, whose status code tells an uptime monitor whether this host or a Compose project works."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial
from typing import TypeVar

from aiohttp import web

from adapters.agent.http.outages import ATTACH, Health
from adapters.agent.http.report import problem_entry
from adapters.agent.http.request_scheduling import Shared
from adapters.agent.part import AgentPart, Audience, Route
from adapters.agent.status_reader import StatusReader
from core.health.diagnostic import ERROR, LEVELS, WARNING

T = TypeVar("T")
REUSE_S = 0.25
"""A result is reused for this long, so that it is computed at most four times a second however often monitors poll."""
FAILING_VERDICTS = {LEVELS[ERROR]: (ERROR,), LEVELS[WARNING]: (ERROR, WARNING)}
"""By the value of the parameter `level`."""
PROBLEMS_MAX = 100
"""The problems that a response lists, the worst first. It counts all of them."""


class HealthRoutes(AgentPart):
    """The handlers of `/healthz`."""

    def __init__(self, status: StatusReader) -> None:
        self._status = status
        self._host = Shared(partial(self._read, status.host_health), reuse_s=REUSE_S)
        self._projects = Shared(partial(self._read, status.project_health), reuse_s=REUSE_S)

    def routes(self) -> Iterable[Route]:
        """Return the routes. Others can often reach the metrics address, so it reveals no names."""
        yield Route("GET", "/healthz", partial(self._show, has_details=True), Audience.WATCHERS)
        yield Route("GET", "/healthz", partial(self._show, has_details=False), Audience.PUBLIC)

    async def _show(self, request: web.Request, *, has_details: bool) -> web.Response:
        if reason := _why_invalid(request, has_details=has_details):
            return web.Response(status=400, text=f"{reason}\n")
        project = request.query.get("project")
        if not self._status.is_ready:
            health = Health({ATTACH: "the agent is starting"})
        elif project is None:
            health = await self._host.get()
        elif project in (projects := await self._projects.get()):
            health = projects[project]
        else:
            return web.Response(status=404, text=f"no Compose project {project[:100]!r}; see 'weave ls --projects'\n")
        return _response(health, request.query.get("level", ""), has_details=has_details)

    async def _read(self, read: Callable[[], T]) -> T:
        await self._status.measure_links()
        return read()


def _why_invalid(request: web.Request, *, has_details: bool) -> str:
    """Return what is wrong with the parameters. If a typing error were ignored, a monitor would never alert."""
    for name, value in request.query.items():
        if name not in ("level", "project"):
            return f"unknown parameter {name[:100]!r}: use level or project"
        if len(request.query.getall(name)) > 1 or not value:
            return f"the parameter {name} needs exactly one value"
        if name == "level" and value not in FAILING_VERDICTS:
            return f"unknown level {value[:100]!r}: use {' or '.join(FAILING_VERDICTS)}"
        if name == "project" and not has_details:
            return "the metrics address does not report on projects: use --status-addr or --http-addr"
    return ""


def _response(health: Health, level: str, *, has_details: bool) -> web.Response:
    counts = Counter((problem.kind, problem.verdict) for problem in health.problems)
    is_healthy = not health.failures and not any(verdict in FAILING_VERDICTS.get(level, ()) for _, verdict in counts)
    body: dict[str, object] = {
        "healthy": is_healthy,
        "counts": [{"kind": kind, "level": LEVELS[verdict], "count": n} for (kind, verdict), n in counts.items()],
    }
    if has_details:
        body |= {"failures": health.failures, "problems": list(map(problem_entry, health.problems[:PROBLEMS_MAX]))}
    return web.json_response(body, status=200 if is_healthy else 503, headers={"Cache-Control": "no-store"})
