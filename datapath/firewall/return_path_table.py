"""Writes the nftables table of a return path, in the calling thread's namespace; see `datapath.firewall.return_path`.

There is one table for each address of the container and exporting host. It gets the rules for UDP only when a UDP port
is exported, because their two hooks cost every packet time. Rewriting it keeps its set of clients, so an upgrade stops
no stream.
"""

import errno
import re
from ipaddress import IPv4Address, IPv4Interface
from typing import NamedTuple

from core.services.health_checks import ReturnPath
from datapath.firewall import nftables, nftables_netlink
from datapath.firewall.nftables import FAMILY
from datapath.netlink import interfaces

CLIENTS_MAX, CLIENT_TIMEOUT_S = 262_144, 180
"""UDP clients per gateway. The timeout exceeds that of the gateway's conntrack entry."""
NAME = re.compile(r"weave-return-(?P<address>[0-9.]+)-[0-9a-f]{12}")
REVISION = 2
"""A part of each rule's comment. Raise it with each change of the rules, or running containers keep the old ones."""
UDP_IS_FORBIDDEN = (
    "UDP needs a rule that rewrites packets, which the kernel forbids in a user namespace, as with userns-remap; run "
    "the container with --userns=host, or export the port again with --masquerade"
)


class _Chain(NamedTuple):
    name: str
    hook: str
    rules: tuple[str, ...]


class _Table(NamedTuple):
    name: str
    comment: str
    """Every rule has it. It names all that the rules depend on."""
    chains: tuple[_Chain, ...]


def ensure(path: ReturnPath, index: int) -> None:
    """Write the table unless it has all rules that the path's protocol needs. `index` is that of its interface.

    Raises: OSError.
    """
    whole, for_tcp = _tables(path, index)
    if _is_installed(whole) or (not path.udp_port and _is_installed(for_tcp)):
        return
    _remove_tables_of_former_addresses()
    try:
        _write(whole if path.udp_port else for_tcp)
    except OSError as error:
        if path.udp_port and error.errno == errno.EPERM:
            raise OSError(errno.EPERM, UDP_IS_FORBIDDEN) from error
        raise


def mark_of(path: ReturnPath) -> int:
    """Return the mark that the table gives to the packets of a path."""
    return int(IPv4Address(path.gateway))


def _tables(path: ReturnPath, index: int) -> tuple[_Table, _Table]:
    """Return the whole table, and the table without the rules for UDP."""
    own, mark = IPv4Interface(path.cidr), mark_of(path)
    # With the MAC address in its name, no stale table can compete for a host's frames after its address has changed.
    name = f"weave-return-{own.ip}-{path.peer.replace(':', '')}"
    comment = f"{path.cidr} on interface {index} via {path.gateway}, revision {REVISION}"
    from_client = f"iif {index} ether saddr {path.peer} ip daddr {own.ip} ip saddr != {own.network}"
    marking = _Chain(
        "prerouting", "type filter hook prerouting priority -140", (f"{from_client} meta mark set {mark}",)
    )
    whole = _Table(name, comment, (marking, *_udp_chains(own.ip, mark)))
    return whole, _Table(name, f"{comment}, TCP only", (marking,))


def _udp_chains(own: IPv4Address, mark: int) -> tuple[_Chain, ...]:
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
    return (
        # After the container's own firewall, so that banned clients take no room.
        _Chain("input", "type filter hook input priority 200", record_client),
        # Before conntrack.
        _Chain("output", "type route hook output priority -300", (reply,)),
    )


def _is_installed(table: _Table) -> bool:
    expected = sum(len(chain.rules) for chain in table.chains)
    return nftables_netlink.count_rules(FAMILY, table.name, table.comment) == expected


def _write(table: _Table) -> None:
    """Replace all rules in one transaction. Flushing the table keeps the elements of its set."""
    place, limits = f"table {FAMILY} {table.name}", f"timeout {CLIENT_TIMEOUT_S}s; size {CLIENTS_MAX};"
    lines = [f"add {place}", f"flush {place}", f"{place} {{"]
    lines.append(f"set clients {{ type ipv4_addr . inet_service . inet_service; flags dynamic, timeout; {limits} }}")
    for chain in table.chains:
        rules = (f'{rule} comment "{table.comment}"' for rule in chain.rules)
        lines += [f"chain {chain.name} {{ {chain.hook};", *rules, "}"]
    nftables.define_table(FAMILY, table.name, "\n".join((*lines, "}", "")))


def _remove_tables_of_former_addresses() -> None:
    """No check visits these tables, so nothing else would remove them."""
    current = {address.cidr.partition("/")[0] for address in interfaces.addresses()}
    for name in nftables_netlink.table_names(FAMILY):
        ours = NAME.fullmatch(name)
        if ours and ours["address"] not in current:
            nftables_netlink.delete_table(FAMILY, name)
