"""Writes the nftables table of a return path, in the calling thread's namespace; see `datapath.firewall.return_path`.

There is one table for each address of the container and exporting host. It gets the rules for UDP only when a UDP port
is exported, because their two hooks cost every packet time. Rewriting it keeps its set of clients, so an upgrade stops
no stream.
"""

import errno
import re
from ipaddress import IPv4Address, IPv4Interface

from core.services.health_checks import ReturnPath
from datapath.firewall import hooks, nftables_netlink, writer
from datapath.firewall.table import Chain, Set, Table
from datapath.netlink import interfaces

FAMILY = "inet"
CLIENTS_MAX, CLIENT_TIMEOUT_S = 262_144, 180
"""UDP clients per gateway. The timeout exceeds that of the gateway's conntrack entry."""
NAME = re.compile(r"weave-return-(?P<address>[0-9.]+)-[0-9a-f]{12}")
UDP_IS_FORBIDDEN = (
    "UDP needs a rule that rewrites packets, which the kernel forbids in a user namespace, as with userns-remap; run "
    "the container with --userns=host, or export the port again with --masquerade"
)


def ensure(path: ReturnPath, index: int) -> None:
    """Write the table unless it has all rules that the path's protocol needs. `index` is that of its interface.

    Raises: OSError.
    """
    whole, for_tcp = _tables(path, index)
    if writer.is_installed(whole) or (not path.udp_port and writer.is_installed(for_tcp)):
        return
    _remove_tables_of_former_addresses()
    try:
        writer.apply(whole if path.udp_port else for_tcp)
    except OSError as error:
        if path.udp_port and error.errno == errno.EPERM:
            raise OSError(errno.EPERM, UDP_IS_FORBIDDEN) from error
        raise


def mark_of(path: ReturnPath) -> int:
    """Return the mark that the table gives to the packets of a path."""
    return int(IPv4Address(path.gateway))


def _tables(path: ReturnPath, index: int) -> tuple[Table, Table]:
    """Return the whole table, and the table without the rules for UDP."""
    own, mark = IPv4Interface(path.cidr), mark_of(path)
    # With the MAC address in its name, no stale table can compete for a host's frames after its address has changed.
    name = f"weave-return-{own.ip}-{path.peer.replace(':', '')}"
    from_client = f"iif {index} ether saddr {path.peer} ip daddr {own.ip} ip saddr != {own.network}"
    marking = Chain("prerouting", (f"{from_client} meta mark set {mark}",), hooks.RETURN_MARK)
    limits = f"flags dynamic, timeout; timeout {CLIENT_TIMEOUT_S}s; size {CLIENTS_MAX}"
    clients = Set("clients", f"type ipv4_addr . inet_service . inet_service; {limits}", is_kept=True)
    return Table(name, (marking, *_udp_chains(own.ip, mark)), (clients,)), Table(name, (marking,), (clients,))


def _udp_chains(own: IPv4Address, mark: int) -> tuple[Chain, ...]:
    sender, receiver = "ip saddr . udp sport . udp dport", "ip daddr . udp dport . udp sport"
    # The container's other addresses have the same mark for this gateway.
    on_this_path = f"ip daddr {own} meta mark {mark}"
    record_client = (
        f"{on_this_path} update @clients {{ {sender} }} accept",
        # The set is full, so the reply would take the default route.
        f"{on_this_path} meta l4proto udp counter drop",
        # The client has changed to another exporting host, another address of the container, or a published port.
        f"delete @clients {{ {sender} }}",
    )
    reply = f"{receiver} @clients ip saddr set {own} meta mark set {mark} update @clients {{ {receiver} }}"
    return Chain("input", record_client, hooks.RETURN_CLIENTS), Chain("output", (reply,), hooks.RETURN_REPLIES)


def _remove_tables_of_former_addresses() -> None:
    """No check visits these tables, so nothing else would remove them."""
    current = {address.cidr.partition("/")[0] for address in interfaces.addresses()}
    for name in nftables_netlink.table_names(FAMILY):
        ours = NAME.fullmatch(name)
        if ours and ours["address"] not in current:
            writer.remove(FAMILY, name)
