"""The route through which the Docker proxy follows the addresses of this host's containers."""

from collections.abc import Iterable

from aiohttp import web

from adapters.agent.part import AgentPart, Audience, Route
from core.facts.keys import read_attachment_key
from core.facts.types import AttachmentRecord
from core.replica import Replica


class AddressRoutes(AgentPart):
    """The route `/container-addresses`. Unlike `/ps`, its cost does not depend on other hosts, so it can be polled."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica

    def routes(self) -> Iterable[Route]:
        """Return the route."""
        return (Route("GET", "/container-addresses", self._show, Audience.ROOT),)

    async def _show(self, _request: web.Request) -> web.Response:
        cidrs: dict[str, list[str]] = {}
        for key, record in self._replica.facts.of(self._replica.config.peer, AttachmentRecord):
            cidrs.setdefault(read_attachment_key(key)[0], []).extend(record.addresses)
        return web.json_response(cidrs)
