"""The read-only HTTP routes that describe this agent: `/status`, `/report`, `/metrics`, and lists of containers."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from dataclasses import asdict
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any

from aiohttp import web

from adapters.agent.http import report_excerpts, status_text
from adapters.agent.http.go_template import TemplateError, render
from adapters.agent.http.history_text import ps_text
from adapters.agent.http.report import OPTIONAL, holders_text, report
from adapters.agent.http.request_scheduling import BackgroundWork, Busy, Shared, Snapshot
from adapters.agent.http.service_text import services_text
from adapters.agent.kernel.kernel_access import KernelAccess
from adapters.agent.part import AgentPart, Audience, Handler, Route, routes_for
from adapters.agent.status_reader import Assessment, StatusReader
from core.health.diagnostic import ReportedProblem
from core.views.problem_list import list_notices, list_problems
from core.views.projects.view import project_states
from core.views.status import Status

if TYPE_CHECKING:
    from adapters.agent.http.metrics import Metrics

TEMPLATES_MAX = 4
"""The maximum number of templates that are queued for rendering."""


class StatusRoutes(AgentPart):
    """The handlers for status, report and metrics."""

    def __init__(self, status: StatusReader, kernel: KernelAccess) -> None:
        self._status = status
        self._kernel = kernel
        self._reports = Shared(self._make_report)
        self._hosts = Shared(self._list_hosts)
        self._projects = Shared(self._list_projects)
        self._local_services = Shared(self._list_local_services)
        self._writing = BackgroundWork("report", 1)
        self._rendering = BackgroundWork("templates", TEMPLATES_MAX)

    def routes(self) -> Iterable[Route]:
        """Return the routes."""
        yield Route("GET", "/metrics", self._show_metrics, Audience.MONITORS)
        yield Route("GET", "/readyz", self._show_readiness, Audience.MONITORS)
        yield from routes_for(
            Audience.WATCHERS,
            [
                ("GET", "/status", self._text_handler(self._status_text)),
                ("GET", "/status/targets", self._text_handler(status_text.targets_text)),
                ("GET", "/status/connections", self._text_handler(status_text.connections_text)),
                ("GET", "/status/peers", self._text_handler(status_text.peers_text)),
                ("GET", "/status/dns", self._text_handler(status_text.dns_text)),
                ("GET", "/status/ipam", self._text_handler(status_text.ipam_text)),
                ("GET", "/status/services", self._text_handler(services_text)),
                ("GET", "/report", self._show_report),
            ],
        )
        yield from routes_for(
            Audience.READERS, [("GET", "/ps", self._show_attachments), ("GET", "/workloads", self._show_workloads)]
        )
        yield Route("GET", "/troubles", self._show_problems, Audience.READERS)
        yield from routes_for(
            Audience.READERS,
            [
                ("GET", "/status-blocks", self._text_handler(self._terminal_text)),
                ("GET", "/version", self._show_version),
                ("GET", "/peers", self._json_handler(report_excerpts.peers_json)),
                ("GET", "/waiting", self._json_handler(report_excerpts.waiting_json)),
                ("GET", "/notices", self._json_handler(_notices_json)),
                ("GET", "/alarms", self._json_handler(report_excerpts.alarms_json)),
            ],
        )
        yield Route("GET", "/hosts", self._show_hosts, Audience.READERS)
        yield Route("GET", "/hosts/public", self._show_hosts, Audience.READERS)
        yield Route("GET", "/projects", self._show_projects, Audience.READERS)
        yield Route("GET", "/projects/local", self._show_local_services, Audience.READERS)
        yield Route("GET", "/shared-names", self._show_shared_names, Audience.ROOT)
        yield Route("GET", "/holders", self._show_holders, Audience.ROOT)

    async def run(self) -> None:
        """Mark the agent as ready. Scripts poll `/status` until it returns 200."""
        self._status.is_ready = True

    async def close(self, *, is_final: bool = False) -> None:
        """Cancel queued reports and templates."""
        self._writing.close()
        self._rendering.close()

    def _text_handler(self, render_text: Callable[[Status], str]) -> Handler:
        async def show(request: web.Request) -> web.Response:
            snapshot = await self._status.snapshot()
            # As in Weave Net, the text is returned even before the agent is ready, but with status 503.
            status = 200 if self._status.is_ready else 503
            return web.Response(text=await snapshot.text(request.path, render_text), status=status)

        return show

    def _json_handler(self, render_json: Callable[[Status], str]) -> Handler:
        async def show(request: web.Request) -> web.Response:
            snapshot = await self._status.snapshot()
            return web.json_response(text=await snapshot.text(request.path, render_json))

        return show

    async def _show_version(self, _request: web.Request) -> web.Response:
        return web.Response(text=self._status.version)

    async def _show_readiness(self, _request: web.Request) -> web.Response:
        """The readiness probe: 200 once the agent has started. `/healthz` reports later failures."""
        is_ready = self._status.is_ready
        return web.Response(text="ok\n") if is_ready else web.Response(status=503, text="not ready yet\n")

    def _status_text(self, status: Status) -> str:
        return status_text.status_text(
            status, self._status.entries(), self._status.networks(), self._status.problems(status)
        )

    def _terminal_text(self, status: Status) -> str:
        return status_text.terminal_text(status, self._status.entries(), self._status.networks())

    async def _read_report(self) -> Callable[[], dict[str, Any]]:
        """Return a function that computes the report; it may run on any thread."""
        snapshot, counters = await self._status.snapshot(), await self._kernel.counters()
        problems, entries = await self._problems(snapshot), self._status.entries()
        return partial(report, snapshot.status, counters, entries, is_ready=self._status.is_ready, problems=problems)

    async def _make_report(self) -> str:
        build_report = await self._read_report()
        return await self._writing.run(lambda: json.dumps(build_report(), indent=4))

    async def _show_report(self, request: web.Request) -> web.Response:
        formats = request.query.getall("format", [])
        if not formats:
            return web.Response(text=await self._reports.get(), content_type="application/json")
        if len(formats) > 1:
            return web.Response(status=400, text="error: must supply one format parameter\n")
        build_report = await self._read_report()
        try:
            return web.Response(text=await self._rendering.run(lambda: render(formats[0], build_report(), OPTIONAL)))
        except TemplateError as error:
            return web.Response(status=400, text=f"{error}\n")
        except Busy as error:
            return web.Response(status=503, text=f"{error}\n")

    @cached_property
    def _metrics(self) -> Metrics:
        # Import lazily: most hosts are never scraped, and the library takes a megabyte.
        from adapters.agent.http.metrics import Metrics

        return Metrics()

    async def _show_metrics(self, _request: web.Request) -> web.Response:
        snapshot = await self._status.snapshot()
        problems, projects = await self._assessment(snapshot)
        states = project_states(projects, problems, snapshot.status.config.peer)
        body = self._metrics.text(snapshot.status, problems, await self._kernel.counters(), states)
        return web.Response(body=body, headers={"Content-Type": "text/plain; version=0.0.4"})

    async def _show_attachments(self, _request: web.Request) -> web.Response:
        return web.Response(text=ps_text((await self._status.snapshot()).status))

    async def _show_workloads(self, _request: web.Request) -> web.Response:
        """Return the display names of the workloads in the containers of all hosts."""
        return web.json_response(dict((await self._status.snapshot()).status.workloads))

    async def _show_problems(self, request: web.Request) -> web.Response:
        """Return the whole list with `kind=true`.

        Older `weave` commands reject unknown fields, and fetch the problems of containers from other routes.
        """
        snapshot = await self._status.snapshot()
        if request.query.get("kind") == "true":
            return web.json_response([asdict(problem) for problem in await self._problems(snapshot)])
        omitted = ("kind", "subject", *(() if request.query.get("code") == "true" else ("code",)))

        def as_json(status: Status) -> str:
            problems = map(asdict, list_problems(status))
            return json.dumps([{key: problem[key] for key in problem if key not in omitted} for problem in problems])

        return web.json_response(text=await snapshot.text(f"troubles/{omitted}", as_json))

    async def _problems(self, snapshot: Snapshot) -> list[ReportedProblem]:
        return (await self._assessment(snapshot)).problems

    async def _assessment(self, snapshot: Snapshot) -> Assessment:
        """Return what is wrong, which all requests that share a snapshot compute only once."""

        async def compute() -> Assessment:
            return self._status.assess(snapshot.status)

        return await snapshot.once("problems", compute)

    async def _show_hosts(self, _request: web.Request) -> web.Response:
        return web.json_response(text=await self._hosts.get())

    async def _list_hosts(self) -> str:
        await self._status.measure_links()
        return json.dumps(self._status.hosts())

    async def _show_projects(self, _request: web.Request) -> web.Response:
        return web.json_response(text=await self._projects.get())

    async def _list_projects(self) -> str:
        return json.dumps(self._status.projects())

    async def _show_local_services(self, _request: web.Request) -> web.Response:
        return web.json_response(text=await self._local_services.get())

    async def _list_local_services(self) -> str:
        return json.dumps(self._status.local_services())

    async def _show_shared_names(self, _request: web.Request) -> web.Response:
        return web.json_response(self._status.shared_names())

    async def _show_holders(self, _request: web.Request) -> web.Response:
        return web.Response(text=holders_text((await self._status.snapshot()).status))


def _notices_json(status: Status) -> str:
    return json.dumps([asdict(notice) for notice in list_notices(status)])
