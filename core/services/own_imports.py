"""Finds the endpoints of exports that are imports of an exporting host itself, for their status.

The kernel translates a connection only once, so an export's clients skip the import's DNAT, and arrive at the host's
own port. The health check starts on the host, and so passes. `core.services.listeners` avoids such an endpoint if the
export has others.
"""

from functools import cached_property

from core.facts.types import EndpointRecord, ServiceRecord
from core.services.caveats import Caveats
from core.services.registry import EXPORT, IMPORT, ServiceRegistry, targets_of
from core.types import PeerName
from core.wording.peer_names import PeerLabels


class OwnImports:
    """The findings for one status. The first query is O(endpoints of imports)."""

    def __init__(self, registry: ServiceRegistry, caveats: Caveats) -> None:
        self._registry = registry
        self._caveats = caveats

    def problem(self, service: ServiceRecord, peer: PeerName, endpoint: EndpointRecord) -> str:
        """Return why an endpoint's own host cannot forward an export's clients to it; empty if it can."""
        imported = self._imports.get((service.protocol, peer, endpoint.address, endpoint.port))
        if service.kind != EXPORT or imported is None:
            return ""
        # If the import's server is that port of the host itself, the connection needs no second translation.
        if any(it.port == imported.port and peer in self._caveats.hosts_at(it) for it in targets_of(imported.targets)):
            return ""
        host = PeerLabels(self._registry.context).of(peer)
        return (
            f"{host} cannot forward to its own import, because a connection is translated only once; import "
            f"{imported.name} on another host too, or export {service.name} on other hosts"
        )

    @cached_property
    def _imports(self) -> dict[tuple[str, PeerName, int, int], ServiceRecord]:
        """By the protocol, host, address and port of each endpoint."""
        return {
            (service.protocol, peer, endpoint.address, endpoint.port): service
            for service in self._registry.all()
            if service.kind == IMPORT
            for peer, endpoint in self._registry.endpoints(service.name)
        }
