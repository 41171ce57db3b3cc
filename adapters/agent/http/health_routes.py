"""Serves `/healthz`, whose status code tells an uptime monitor whether this host or a Compose project works."""

import time
from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial
from typing import NamedTuple, cast

from aiohttp import web

from adapters.agent.http.listener import is_from_root
from adapters.agent.http.outages import ATTACH, Health, host_health
from adapters.agent.http.report import problem_entry
from adapters.agent.part import AgentPart, Audience, Route
from adapters.agent.status_reader import Lane, StatusReader
from core.health.diagnostic import ERROR, LEVELS, WARNING
from core.views.projects.view import problems_by_project
from core.views.snapshot import Snapshot

REUSE_S = 0.25
"""While no fact changes, a result is reused for this long, however often monitors poll."""
FAILING_VERDICTS = {LEVELS[ERROR]: (ERROR,), LEVELS[WARNING]: (ERROR, WARNING)}
"""By the value of the parameter `level`."""
PROBLEMS_MAX = 100
"""The problems that a response lists, the worst first. It counts all of them."""


class _Result(NamedTuple):
    value: object
    revision: int
    """Of the facts that it shows."""
    expires_s: float


class HealthRoutes(AgentPart):
    """The handlers of `/healthz`."""

    def __init__(self, status: StatusReader) -> None:
        self._status = status
        self._results: dict[Callable[[Snapshot], object], _Result] = {}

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
            health = await self._read(request, _host_health)
        elif project in (projects := await self._read(request, _project_health)):
            health = projects[project]
        else:
            return web.Response(status=404, text=f"no Compose project {project[:100]!r}; see 'weave ls --projects'\n")
        return _response(health, request.query.get("level", ""), has_details=has_details)

    async def _read[T](self, request: web.Request, compute: Callable[[Snapshot], T]) -> T:
        last, revision = self._results.get(compute), self._status.revision
        if last is not None and last.revision == revision and time.monotonic() < last.expires_s:
            return cast("T", last.value)
        value = await self._status.queue(Lane.HEALTH, is_root=is_from_root(request)).run(compute, compute)
        self._results[compute] = _Result(value, revision, time.monotonic() + REUSE_S)
        return value


def _host_health(snapshot: Snapshot) -> Health:
    return host_health(snapshot.status, snapshot.facts, snapshot.problems, snapshot.suspension)


def _project_health(snapshot: Snapshot) -> dict[str, Health]:
    problems = problems_by_project(snapshot.projects, snapshot.problems, snapshot.context.me)
    return {name: Health(dict(project.failures), problems[name]) for name, project in snapshot.projects.by_name.items()}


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
