"""Reads and deletes entries of the kernel's connection tracking table, and looks up how NAT translates a packet.

Remote clients control the size of the table, so entries are streamed, filtered by the kernel where possible, and parsed
here instead of by pyroute2.

Source: linux/netfilter/nfnetlink_conntrack.h, net/netfilter/nf_conntrack_netlink.c.
"""

import functools
import socket
import struct
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import NamedTuple

from pyroute2.netlink import NETLINK_NETFILTER

from datapath.netlink import client, interfaces
from datapath.netlink.client import attribute, attributes, nested

AddressPort = tuple[str, int]
End = tuple[bytes, bytes]
"""An address and a port, in network byte order. The port is empty if the protocol has none."""
CT_GET, CT_DELETE = 0x101, 0x102
NFGENMSG = struct.Struct("=B3x")
"""`struct nfgenmsg`: the address family."""
CTA_TUPLE_ORIG, CTA_TUPLE_REPLY, CTA_STATUS, CTA_ID, CTA_ZONE, CTA_FILTER = 1, 2, 3, 12, 18, 25
CTA_TUPLE_IP, CTA_TUPLE_PROTO = 1, 2
CTA_IP_V4_SRC, CTA_IP_V6_SRC = 1, 3
"""The type of the destination address is one higher."""
CTA_PROTO_NUM, CTA_PROTO_SRC_PORT, CTA_PROTO_DST_PORT = 1, 2, 3
CTA_FILTER_ORIG_FLAGS, FILTER_PROTO_NUM, FILTER_DST_PORT = 1, 1 << 3, 1 << 5
IPS_SEEN_REPLY = 1 << 1
"""A bit of CTA_STATUS."""
UDP = attribute(CTA_PROTO_NUM, bytes((socket.IPPROTO_UDP,)))
CACHED_ADDRESSES_MAX = 4_096
"""For how many destination addresses one pass remembers whether they are local."""
COUNT = Path("/proc/sys/net/netfilter/nf_conntrack_count")
"""The number of entries. The file exists once the kernel has loaded conntrack."""
COUNT_MAX = COUNT.with_name("nf_conntrack_max")
NO_VXLAN = bytes(8)
"""A VXLAN header without the VNI flag, which every VXLAN device drops."""


class UdpFlow(NamedTuple):
    """How NAT translates a UDP flow."""

    destination: AddressPort
    """The original destination."""
    backend: AddressPort
    """The end that replies."""
    masqueraded_as: str
    """The source address that the backend sees; empty if that is the client's own."""
    is_answered: bool


def entries(family: int, selectors: bytes = b"") -> Iterator[bytes]:
    """Yield the attributes of each IPv4 or IPv6 entry, unparsed. Raises: OSError."""
    bodies = client.stream(NETLINK_NETFILTER, CT_GET, NFGENMSG.pack(family) + selectors)
    return (body[NFGENMSG.size :] for body in bodies)


def parse_tuple(value: bytes) -> tuple[int, End, End]:
    """Return the protocol, source and destination in the value of CTA_TUPLE_ORIG or CTA_TUPLE_REPLY."""
    parts = attributes(value)
    ip, transport = attributes(parts[CTA_TUPLE_IP]), attributes(parts[CTA_TUPLE_PROTO])
    kind = CTA_IP_V4_SRC if CTA_IP_V4_SRC in ip else CTA_IP_V6_SRC
    source = ip[kind], transport.get(CTA_PROTO_SRC_PORT, b"")
    destination = ip[kind + 1], transport.get(CTA_PROTO_DST_PORT, b"")
    return transport[CTA_PROTO_NUM][0], source, destination


def delete_stale_udp(ports: Collection[int], is_stale: Callable[[UdpFlow], bool]) -> None:
    """Delete stale entries of UDP flows to local ports.

    The time is linear in the number of flows to the port, or in that of all UDP flows if there are several ports.

    Raises: OSError.
    """
    for family in interfaces.IP_FAMILIES:
        client.delete_all(NETLINK_NETFILTER, CT_DELETE, _deletions(family, ports, is_stale))


def _deletions(family: int, ports: Collection[int], is_stale: Callable[[UdpFlow], bool]) -> Iterator[bytes]:
    """Yield a request that deletes each stale entry. Raises: OSError."""
    is_local = functools.lru_cache(CACHED_ADDRESSES_MAX)(interfaces.is_local)
    for entry in entries(family, _udp_filter(ports)):
        protocol, (source, _), (address, port) = parse_tuple(client.value_of(entry, CTA_TUPLE_ORIG))
        if protocol != socket.IPPROTO_UDP or int.from_bytes(port, "big") not in ports:
            continue
        values = attributes(entry)
        _, backend, (translated_source, _) = parse_tuple(values[CTA_TUPLE_REPLY])
        flow = UdpFlow(
            destination=_text(family, (address, port)),
            backend=_text(family, backend),
            masqueraded_as="" if translated_source == source else socket.inet_ntop(family, translated_source),
            is_answered=bool(int.from_bytes(values[CTA_STATUS], "big") & IPS_SEEN_REPLY),
        )
        if is_stale(flow) and is_local(flow.destination[0]):
            # The ID protects a newer entry of the same flow.
            identity = b"".join(attribute(kind, values[kind]) for kind in (CTA_ID, CTA_ZONE) if kind in values)
            yield NFGENMSG.pack(family) + nested(CTA_TUPLE_ORIG, values[CTA_TUPLE_ORIG]) + identity


def _udp_filter(ports: Collection[int]) -> bytes:
    """Return the attributes that limit a dump to UDP, and to the port if there is only one. They need Linux 5.8."""
    flags, match = FILTER_PROTO_NUM, UDP
    if len(ports) == 1:
        flags, match = flags | FILTER_DST_PORT, match + attribute(CTA_PROTO_DST_PORT, struct.pack("!H", *ports))
    selected = nested(CTA_FILTER, attribute(CTA_FILTER_ORIG_FLAGS, struct.pack("=I", flags)))
    return nested(CTA_TUPLE_ORIG, nested(CTA_TUPLE_PROTO, match)) + selected


def _text(family: int, end: End) -> AddressPort:
    return socket.inet_ntop(family, end[0]), int.from_bytes(end[1], "big")


def may_track() -> bool:
    """Return whether conntrack is loaded. Without it, no rule can perform NAT."""
    return COUNT.exists()


def usage() -> tuple[int, int]:
    """Return the number of entries and its limit, which is 0 if there is none. Raises: OSError."""
    return int(COUNT.read_text(encoding="ascii")), int(COUNT_MAX.read_text(encoding="ascii"))


def trace(address: str, port: int, mark: int) -> tuple[str, tuple[str, str] | None]:
    """Send a test packet to a neighbour's VXLAN port to find out how this host's NAT rules translate it.

    Return the source address before NAT, and the source and destination addresses of the reply tuple. The latter are
    None if the packet is not tracked.

    Raises: OSError; EPERM if a rule drops the packet.
    """
    family, _, _, _, destination = socket.getaddrinfo(address, port, flags=socket.AI_NUMERICHOST)[0]
    with socket.socket(family, socket.SOCK_DGRAM) as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
        sock.connect(destination)
        sock.send(NO_VXLAN)
        (source, source_port), target = sock.getsockname()[:2], sock.getpeername()[0]
    request = NFGENMSG.pack(family) + _udp_tuple(family, (source, source_port), (target, port))
    try:
        body = client.get(NETLINK_NETFILTER, CT_GET, request)
    except FileNotFoundError:
        return source, None
    _, replier, receiver = parse_tuple(client.value_of(body[NFGENMSG.size :], CTA_TUPLE_REPLY))
    return source, (_text(family, replier)[0], _text(family, receiver)[0])


def _udp_tuple(family: int, *ends: AddressPort) -> bytes:
    """Return the attribute CTA_TUPLE_ORIG for a source and a destination."""
    first = CTA_IP_V4_SRC if family == socket.AF_INET else CTA_IP_V6_SRC
    ips = (attribute(kind, socket.inet_pton(family, ip)) for kind, (ip, _) in enumerate(ends, first))
    ports = (attribute(kind, struct.pack("!H", port)) for kind, (_, port) in enumerate(ends, CTA_PROTO_SRC_PORT))
    return nested(CTA_TUPLE_ORIG, nested(CTA_TUPLE_IP, *ips), nested(CTA_TUPLE_PROTO, UDP, *ports))
