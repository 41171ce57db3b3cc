"""Serves what the Docker plugin needs to know to release leftovers, and to retry refused restarts."""

from collections.abc import Iterable

from aiohttp import web

from adapters.agent.part import AgentPart, Audience, Route
from adapters.agent.status_reader import StatusReader
from core.defaults import ENDPOINT
from core.policy.workloads import workload_of
from core.replica import Replica
from core.views.container_findings import nickname
from core.views.snapshot import Snapshot


class PluginQueries(AgentPart):
    """The routes of `Agent.joined` and `Agent.data_elsewhere`."""

    def __init__(self, replica: Replica, status: StatusReader) -> None:
        self._replica = replica
        self._status = status

    def routes(self) -> Iterable[Route]:
        """Return the routes, which require root."""
        yield Route("GET", "/docker/joined", self._joined, Audience.ROOT)
        yield Route("GET", "/docker/data-elsewhere", self._data_elsewhere, Audience.ROOT)

    async def _joined(self, _request: web.Request) -> web.Response:
        """An endpoint gets its workload when a container joins it, and keeps it even if that container is removed."""
        replica = self._replica
        joined = {
            holder.removeprefix(ENDPOINT): record.at_ms / 1000
            for holder, _, record in replica.interfaces.every()
            if holder.startswith(ENDPOINT) and workload_of(replica.facts, replica.config.peer, holder)
        }
        return web.json_response(joined)

    async def _data_elsewhere(self, request: web.Request) -> web.Response:
        if not self._replica.mesh.in_sync:
            return web.Response(status=503, text="this host has not caught up with its peers yet\n")
        return web.json_response(await self._status.view(request, _other_data_hosts))


def _other_data_hosts(snapshot: Snapshot) -> dict[str, str]:
    """Unreachable hosts count too, because their containers may still be running."""
    return {
        f"{project.name}/{service}": nickname(snapshot.facts, peer)
        for project in snapshot.projects.by_name.values()
        for service, peers in project.data_hosts.items()
        for peer in peers
        if peer != snapshot.context.me
    }
