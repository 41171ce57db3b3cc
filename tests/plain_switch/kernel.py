"""Changes that stories make so often that starting `ip`, `conntrack` or `ethtool` would take most of the time."""

import array
import fcntl
import socket
import struct
from collections.abc import Iterable
from dataclasses import dataclass

from datapath.firewall import conntrack
from datapath.firewall.conntrack import CTA_TUPLE_ORIG, CTA_TUPLE_REPLY
from datapath.netlink import client
from datapath.netlink.interfaces import IFA_LOCAL, IFADDRMSG
from tests.plain_switch.namespace import Namespace

NETLINK_NETFILTER = 12
RTM_NEWLINK, RTM_DELLINK, RTM_NEWADDR, RTM_DELADDR, RTM_GETADDR = 16, 17, 20, 21, 22
RTM_NEWNEIGH, RTM_DELNEIGH, RTM_GETNEIGH, CONNTRACK_DELETE = 28, 29, 30, 0x102
IFA_CACHEINFO, IFA_F_TENTATIVE, FOR_EVER = 6, 0x40, 0xFFFF_FFFF
NLM_F_CREATE_OR_REPLACE = 0x500
NDA_DST, NDA_LLADDR, NUD_STALE, NUD_NOARP = 1, 2, 0x04, 0x40
NEIGHBOUR_HEADER = struct.Struct("=B3xiHBx")
"""`struct ndmsg`: family, interface index, state and flags."""
IFLA_LINKINFO, IFLA_INFO_KIND, IFLA_INFO_DATA, IFLA_BR_FDB_FLUSH = 18, 1, 2, 21
INDEX_HEADER = struct.Struct("=4xi4x")
"""`struct ndmsg` with only the interface index. `struct ifinfomsg` has four more bytes."""
SIOCETHTOOL, ETHTOOL_STXCSUM, ETHTOOL_STSO, ETHTOOL_SGRO = 0x8946, 0x17, 0x1F, 0x2C
IFREQ_SIZE = 40


@dataclass(frozen=True, slots=True)
class Neighbour:
    family: int
    flags: int
    address: bytes
    mac: bytes


def flush_neighbours(namespace: Namespace, device: str) -> None:
    """Do what `ip neigh flush dev DEVICE` does."""
    entries = _neighbour_entries(namespace, device)
    with namespace.entered():
        client.delete_all(socket.NETLINK_ROUTE, RTM_DELNEIGH, entries)


def resolved_neighbours(namespace: Namespace, device: str) -> list[Neighbour]:
    """Return the entries that ARP or neighbour discovery has completed."""
    neighbours = []
    for entry in _neighbour_entries(namespace, device):
        family, _, state, flags = NEIGHBOUR_HEADER.unpack_from(entry)
        values = client.attributes(entry[NEIGHBOUR_HEADER.size :])
        if NDA_LLADDR in values and state != NUD_NOARP:
            neighbours.append(Neighbour(family, flags, values[NDA_DST], values[NDA_LLADDR]))
    return neighbours


def add_neighbours(namespace: Namespace, device: str, neighbours: Iterable[Neighbour]) -> None:
    """Do what `ip neigh replace ADDRESS lladdr MAC dev DEVICE nud stale` does."""
    index = namespace.index_of(device)
    with namespace.entered():
        for neighbour in neighbours:
            header = NEIGHBOUR_HEADER.pack(neighbour.family, index, NUD_STALE, neighbour.flags)
            values = client.attribute(NDA_DST, neighbour.address) + client.attribute(NDA_LLADDR, neighbour.mac)
            client.do(socket.NETLINK_ROUTE, RTM_NEWNEIGH, NLM_F_CREATE_OR_REPLACE, header + values)


def delete_link(namespace: Namespace, device: str) -> None:
    """Do what `ip link del DEVICE` does."""
    header = INDEX_HEADER.pack(namespace.index_of(device)) + bytes(4)
    with namespace.entered():
        client.do(socket.NETLINK_ROUTE, RTM_DELLINK, 0, header)


def add_deprecated_address(namespace: Namespace, device: str, address: str) -> None:
    """Do what `ip addr add ADDRESS dev DEVICE preferred_lft 0` does."""
    lifetimes = client.attribute(IFA_CACHEINFO, struct.pack("=II8x", 0, FOR_EVER))
    message = _address_message(namespace, device, address) + lifetimes
    with namespace.entered():
        client.do(socket.NETLINK_ROUTE, RTM_NEWADDR, NLM_F_CREATE_OR_REPLACE, message)


def delete_address(namespace: Namespace, device: str, address: str) -> None:
    """Do what `ip addr del ADDRESS dev DEVICE` does."""
    message = _address_message(namespace, device, address)
    with namespace.entered():
        client.do(socket.NETLINK_ROUTE, RTM_DELADDR, 0, message)


def has_tentative_address(namespace: Namespace, index: int) -> bool:
    with namespace.entered():
        entries = client.dump(socket.NETLINK_ROUTE, RTM_GETADDR, IFADDRMSG.pack(socket.AF_INET6, 0, 0, 0, 0)).bodies
    headers = map(IFADDRMSG.unpack_from, entries)
    return any(owner == index and flags & IFA_F_TENTATIVE for _, _, flags, _, owner in headers)


def flush_bridge(namespace: Namespace, bridge: str) -> None:
    """Do what `ip link set BRIDGE type bridge fdb_flush` does."""
    flush = client.nested(IFLA_INFO_DATA, client.attribute(IFLA_BR_FDB_FLUSH, b""))
    link_info = client.nested(IFLA_LINKINFO, client.attribute(IFLA_INFO_KIND, b"bridge"), flush)
    header = INDEX_HEADER.pack(namespace.index_of(bridge)) + bytes(4)
    with namespace.entered():
        client.do(socket.NETLINK_ROUTE, RTM_NEWLINK, 0, header + link_info)


def flush_conntrack(namespace: Namespace) -> None:
    """Do what `conntrack -F` does."""
    with namespace.entered():
        client.do(NETLINK_NETFILTER, CONNTRACK_DELETE, 0, bytes(4))


def delete_udp_flows(namespace: Namespace, *, port: int, server: str) -> None:
    """Do what `conntrack -D -p udp --orig-port-dst PORT --reply-src SERVER` does for IPv4."""
    deletions = []
    with namespace.entered():
        for entry in conntrack.entries(socket.AF_INET):
            original, reply = (client.value_of(entry, kind) for kind in (CTA_TUPLE_ORIG, CTA_TUPLE_REPLY))
            protocol, _, (_, original_port) = conntrack.parse_tuple(original)
            _, (replier, _), _ = conntrack.parse_tuple(reply)
            if (protocol, original_port, replier) == (socket.IPPROTO_UDP, port.to_bytes(2), socket.inet_aton(server)):
                deletions.append(conntrack.NFGENMSG.pack(socket.AF_INET) + client.nested(CTA_TUPLE_ORIG, original))
        client.delete_all(NETLINK_NETFILTER, CONNTRACK_DELETE, deletions)


def set_offloads(namespace: Namespace, device: str, *, is_segmenting: bool) -> None:
    """Do what `ethtool -K DEVICE tx off tso off gro on` does, or the opposite."""
    features = {ETHTOOL_STXCSUM: not is_segmenting, ETHTOOL_STSO: not is_segmenting, ETHTOOL_SGRO: is_segmenting}
    with namespace.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        for command, is_on in features.items():
            value = array.array("I", (command, is_on))
            request = struct.pack("16sP", device.encode(), value.buffer_info()[0])
            fcntl.ioctl(sock, SIOCETHTOOL, request.ljust(IFREQ_SIZE, b"\0"))


def _address_message(namespace: Namespace, device: str, address: str) -> bytes:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    packed = socket.inet_pton(family, address)
    header = IFADDRMSG.pack(family, 8 * len(packed), 0, 0, namespace.index_of(device))
    return header + client.attribute(IFA_LOCAL, packed)


def _neighbour_entries(namespace: Namespace, device: str) -> list[bytes]:
    index = namespace.index_of(device)
    with namespace.entered():
        entries = client.dump(socket.NETLINK_ROUTE, RTM_GETNEIGH, INDEX_HEADER.pack(0)).bodies
    return [entry for entry in entries if INDEX_HEADER.unpack_from(entry) == (index,)]
