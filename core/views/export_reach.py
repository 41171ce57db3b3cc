"""Describes where an export accepts connections, for the output of `weave service export`.

By default an export listens on all addresses, so a user who thinks of the LAN may open a port to the internet.
"""

from dataclasses import dataclass

from core.context import Context
from core.mesh.connections.peer_locations import is_public
from core.mesh.connections.shared_subnets import certain_nats_of
from core.mesh.transports.underlay_and_mtu import addresses_of
from core.services.listen_address import is_on_loopback
from core.services.return_paths import masqueraded_as
from core.services.status import ServiceStatus
from core.types import PeerName, address_text, is_v4
from core.views.containers import CONNECTED, THIS_HOST, host_states
from core.views.status import Status
from core.wording.lists import NAMES_MAX, first_items
from core.wording.peer_names import PeerLabels


@dataclass(frozen=True, slots=True)
class ExportReach:
    """Where one export is open."""

    lines: tuple[str, ...]
    """A sentence, followed by the addresses of each host unless the export has its own."""
    is_settled: bool
    """It has a healthy endpoint, and its hosts have their overlay addresses, so its notes are no longer preliminary."""


def export_reach(context: Context, status: Status, export: ServiceStatus) -> ExportReach:
    """Describe an export. O(hosts and links)."""
    states = host_states(status, context.facts)
    hosts = list(export.hosts or states)
    serving = [host for host in hosts if states.get(host) in (THIS_HOST, CONNECTED)]
    lines = [_at_one_address(context, export)] if export.listen_address else _at_all_addresses(context, export, hosts)
    return ExportReach(tuple(lines), _is_settled(context, export, serving))


def _at_one_address(context: Context, export: ServiceStatus) -> str:
    hosts = PeerLabels(context).listed(export.hosts) or "each host"
    if is_on_loopback(export.listen_address):
        clients = f"only to the programs of {hosts}"
    else:
        clients = f"on {hosts} to any client that reaches this {'public ' * is_public(export.listen_address)}address"
    return f"while {export.name} has a healthy endpoint, {export.port_text} is open {clients}"


def _at_all_addresses(context: Context, export: ServiceStatus, hosts: list[PeerName]) -> list[str]:
    has_ipv6 = any(not is_v4(endpoint.address) for endpoint in export.endpoints)
    labels = PeerLabels(context)
    addresses = {host: _addresses(context, host, has_ipv6=has_ipv6) for host in hosts}
    # A long list is cut, which must not hide a host on the internet.
    hosts.sort(key=lambda host: (not any(map(is_public, addresses[host])), labels.of(host)))
    rows = first_items([f"{labels.of(host)}: {_describe(context, host, addresses[host])}" for host in hosts], NAMES_MAX)
    which = "these hosts" if export.hosts else "all hosts, also of those that join later"
    sentence = (
        f"while {export.name} has a healthy endpoint, port {export.port}/{export.protocol} is open to any client "
        f"at every address of {which}:"
    )
    return [sentence, *(f"  {row}" for row in rows)]


def _addresses(context: Context, host: PeerName, *, has_ipv6: bool) -> list[str]:
    """An IPv6 client reaches only IPv6 endpoints."""
    return [address_text(address) for address in addresses_of(context.facts, host) if has_ipv6 or is_v4(address)]


def _describe(context: Context, host: PeerName, addresses: list[str]) -> str:
    own = ", ".join(f"{address} (public)" if is_public(address) else address for address in addresses)
    nats = ", ".join(certain_nats_of(context.facts, host))
    return (own or "its addresses are unknown") + (f"; also {nats}, if that NAT forwards the port" if nats else "")


def _is_settled(context: Context, export: ServiceStatus, hosts: list[PeerName]) -> bool:
    healthy = next((endpoint for endpoint in export.endpoints if not endpoint.problem), None)
    if healthy is None or export.problem:
        return False
    return all(masqueraded_as(context.facts, host, healthy.address) is not None for host in hosts)
