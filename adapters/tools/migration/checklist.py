"""Finds what a migration of this host would harm. `weave import` refuses because of these risks, unless it is forced.

`notes` are about consequences that need no confirmation.
"""

import ipaddress
from collections.abc import Iterable, Iterator

from adapters.shared.command_line import Failure
from adapters.shared.link_addresses import public_peers
from adapters.shared.weave_net.report import OldReport
from adapters.tools.migration import autostart, proxy_clients, units
from adapters.tools.migration.router import Router
from core.membership.migration import OldPeer
from core.types import address_of
from core.wording.lists import abridged_set

FORCE = "--force"


def check_addresses(report: OldReport) -> None:
    """Refuse a network without a password whose hosts would not connect after the migration. Raises: Failure."""
    addresses = {} if report.is_encrypted else {conn.host: [conn.host] for conn in report.connections}
    if public := public_peers(addresses, report.trusted):
        raise Failure(
            "nothing was changed: without a password, weavenet connects only to private addresses, but Weave Net's "
            f"hosts use {abridged_set(public)}. First launch Weave Net again on all hosts, either with the same "
            "--password or, only if you control the network between them, with that network in --trusted-subnets"
        )


def risks(router: Router, report: OldReport, *, is_first: bool) -> Iterator[str]:
    """Yield what would be harmed, and how to avoid that. Raises: Failure, DockerError, OSError."""
    if clients := proxy_clients.open_clients(router):
        yield (
            "these clients of Weave Net's proxy will be disconnected, which stops containers that they run in the "
            f"foreground: {'; '.join(clients)}. Start such containers with -d, or restart them afterwards"
        )
    if containers := proxy_clients.socket_mounters(router):
        yield (
            f"these containers mount the proxy's socket, which will be replaced: {', '.join(containers)}. Mount its "
            "directory instead, or restart them afterwards"
        )
    if why := autostart.why_no_start_at_boot():
        yield f"the agent would not start at boot, so a reboot would leave this host without a network: {why}"
    for name in units.other_launchers():
        yield (
            f"the unit {name} launches or stops Weave Net, and would do the same to weavenet. Remove these commands "
            f"from it and run 'systemctl daemon-reload'; {FORCE} disables the whole unit"
        )
    if is_first and report.has_discovery and (indirect := indirect_peers(report)):
        yield (
            f"these hosts have no direct connection to this one, and cannot be migrated without one: "
            f"{_labels(indirect)}. Begin on a host that all others can reach, or open port {report.port}"
        )


def notes(report: OldReport, cidrs: Iterable[str], *, is_first: bool) -> Iterator[str]:
    """Yield warnings for the operator. `cidrs` are the addresses of this host's containers."""
    if is_first and (absent := [peer for peer in report.peers if not peer.is_connected]):
        yield (
            f"these hosts own addresses, but are unreachable: {_labels(absent)}. If one returns with Weave Net, run "
            "'weave import --connect ADDRESS' here; if one was migrated already, run 'weave connect ADDRESS'"
        )
    if is_first and not report.has_discovery and (indirect := indirect_peers(report)):
        yield f"these hosts can be migrated only if they can connect to this one directly: {_labels(indirect)}"
    if subnets := exclusive_subnets(report, cidrs):
        yield f"hosts that still run Weave Net will be unable to allocate addresses in {', '.join(subnets)}"


def indirect_peers(report: OldReport) -> list[OldPeer]:
    """Return the connected peers whose traffic to this one is relayed."""
    neighbours = {report.name, *(conn.target for conn in report.connections if conn.source == report.name)}
    return [peer for peer in report.peers if peer.is_connected and peer.name not in neighbours]


def exclusive_subnets(report: OldReport, cidrs: Iterable[str]) -> list[str]:
    """Return the subnets of these addresses in which only this host, of those that run Weave Net, owns a range."""
    others = [peer for peer in report.peers if peer.is_connected and peer.name != report.name]
    subnets = []
    for network in dict.fromkeys(ipaddress.ip_interface(cidr).network for cidr in cidrs if others):
        start = address_of(str(network.network_address))
        end = start + network.num_addresses
        owners = [peer for peer in report.peers if any(lo < end and start < hi for lo, hi in peer.ranges)]
        if owners and not any(peer in others for peer in owners):
            subnets.append(str(network))
    return subnets


def _labels(peers: Iterable[OldPeer]) -> str:
    return ", ".join(peer.label for peer in peers)
