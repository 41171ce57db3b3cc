"""Explains why an endpoint lacks a return path (`core.services.return_paths`), for the status of its export."""

from collections.abc import Mapping, Sequence

from core.context import Context
from core.facts.types import EndpointRecord, ServiceRecord
from core.services.exporting_hosts import ExportingHosts
from core.services.return_paths import EXPORTING_HOSTS_MAX, gateway_of, has_return_path, is_host_itself
from core.types import Address, Cidr, PeerName, is_v4
from core.wording.peer_names import PeerLabels

PathFailures = Mapping[tuple[Address, PeerName], str]
"""Why return paths of local endpoints do not work, by the endpoint's address and the exporting host."""


class MissingReturnPaths:
    """The explanations for one status."""

    def __init__(self, context: Context, failures: PathFailures) -> None:
        self._context = context
        self._failures = failures
        self._labels = PeerLabels(context)
        self._exporting = ExportingHosts(context)

    def hosts(self, endpoint: EndpointRecord, exporting: Sequence[PeerName]) -> tuple[PeerName, ...]:
        """Return those of some exporting hosts through which an endpoint has no return path."""
        return tuple(host for host in exporting if not has_return_path(self._context.facts, endpoint, host))

    def text(self, export: ServiceRecord, peer: PeerName, endpoint: EndpointRecord, missing: Sequence[PeerName]) -> str:
        """Return what an endpoint on `peer` lacks and why, as a predicate of a sentence."""
        reason = self._reason(export, peer, endpoint, missing[0])
        return f"has no return path through {self._labels.listed(missing)}: {reason}"

    def _reason(self, export: ServiceRecord, peer: PeerName, endpoint: EndpointRecord, host: PeerName) -> str:
        cidr = Cidr(Address(endpoint.address), endpoint.prefix)
        if not is_v4(cidr.address):
            return "only IPv4 has return paths; for IPv6 clients, export it again with --masquerade"
        if is_host_itself(self._context.facts, peer, endpoint):
            return "it is an import or a host, and other endpoints are containers; give it an export of its own"
        if host not in self._exporting.of(export):
            return (
                f"only {EXPORTING_HOSTS_MAX} hosts can have one, so the port is closed on further hosts; export it "
                "again, and name its hosts with --on"
            )
        if not gateway_of(self._context.facts, host, cidr):
            return f"{self._labels.of(host)} has no address in {cidr.subnet}"
        if peer == self._context.me:
            return self._failures.get((cidr.address, host), "not published yet")
        return f"run 'weave service ls' on {self._labels.of(peer)} to see why"
