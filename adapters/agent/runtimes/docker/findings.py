"""Serves the findings about Docker containers to `weave policy apply`, and to the doctor of version 0.8."""

from __future__ import annotations

from collections.abc import Iterable

from aiohttp import web

from adapters.agent.part import AgentPart, Audience, Route
from adapters.shared.clock import now
from core.health.problems import Problem
from core.replica import Replica
from core.views.container_findings import differing_containers, policy_bypasses, unpublished, unshared_labels
from core.views.projects.view import project_view

KINDS = (Problem.VOLUME_SPLIT, Problem.REPLICAS_DIFFER)
"""The problems of projects that version 0.8 knows."""
FIELDS = ("verdict", "what", "result", "advice", "code")
"""The `weave` command of version 0.8 rejects other fields."""


class ContainerFindings(AgentPart):
    """The route `/docker/findings`."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica

    def routes(self) -> Iterable[Route]:
        """Return the route, which requires root."""
        yield Route("GET", "/docker/findings", self._show, Audience.ROOT)

    async def _show(self, _request: web.Request) -> web.Response:
        replica = self._replica
        findings = (
            *(it for it in project_view(replica.describe(now()), replica.facts).problems if it.kind in KINDS),
            *differing_containers(replica.facts, replica.mesh.reached),
            *policy_bypasses(replica.facts, replica.policy.tables),
            *unpublished(replica.inventory.left_out),
            *unshared_labels(replica.facts),
        )
        return web.json_response([{key: getattr(finding, key) for key in FIELDS} for finding in findings])
