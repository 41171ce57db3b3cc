"""Removes stale UDP flows from conntrack, the kernel's table of connections, and reads what it does to one.

Packets of a known flow always go where the first packet went. A TCP connection ends by itself, and keeps its endpoint
until then. A UDP flow has no end: a client that goes on sending would always reach an endpoint that has left, or none
although there is one by now. `services` calls `forget` when the endpoints of a port change.
"""

from __future__ import annotations

import contextlib
import socket
import struct
from collections.abc import Callable, Sequence
from pathlib import Path

from datapath.netlink import client
from datapath.netlink.client import attribute, attributes

AddressPort = tuple[str, int]
UDP = bytes((socket.IPPROTO_UDP,))
NETLINK_NETFILTER, GET_FLOW, DELETE_FLOW, HEAD_SIZE = 12, 1 << 8 | 1, 1 << 8 | 2, 4
NESTED = 0x8000
TUPLE, ANSWER, FILTER = 1, 2, 25
TUPLE_IP, TUPLE_PROTOCOL = 1, 2
IP_SOURCE, IP_TARGET = 1, 2
PROTOCOL_NUMBER, SOURCE_PORT, TARGET_PORT = 1, 2, 3
FILTER_FLAGS, BY_PROTOCOL, BY_TARGET_PORT = 1, 1 << 3, 1 << 5
"""Source: linux/netfilter/nfnetlink_conntrack.h, net/netfilter/nf_internals.h."""
COUNT = Path("/proc/sys/net/netfilter/nf_conntrack_count")
"""How many connections the table has; exists once the kernel has loaded conntrack."""
COUNT_MAX = COUNT.with_name("nf_conntrack_max")
NO_VXLAN = bytes(8)
"""A datagram that every VXLAN device ignores, because it does not say that it has a VNI."""


def forget(ports: Sequence[int], is_stale: Callable[[AddressPort, AddressPort], bool]) -> None:
    """Remove the stale UDP flows to some ports of this host.

    `is_stale` gets the address and port that the client has sent to, and the endpoint that answers. This takes some
    milliseconds, and some 0.1 ms for each flow to the port, or for each flow at all if there are several ports.

    Raises: OSError.
    """
    if not ports:
        return
    for family in (socket.AF_INET, socket.AF_INET6):
        for flow in _udp_flows(family, ports[0] if len(ports) == 1 else None):
            address, port = _end(flow[TUPLE], IP_TARGET, TARGET_PORT)
            # Kernels before 5.8 return all flows.
            if _protocol(flow[TUPLE]).get(PROTOCOL_NUMBER) != UDP or port not in ports:
                continue
            if is_stale((address, port), _end(flow[ANSWER], IP_SOURCE, SOURCE_PORT)) and _is_local(family, address):
                _forget(family, flow[TUPLE])


def _udp_flows(family: int, port: int | None) -> tuple[dict[int, bytes], ...]:
    """Return the attributes of the UDP flows to a port, or of all. Raises: OSError."""
    protocol, flags = attribute(PROTOCOL_NUMBER, UDP), BY_PROTOCOL
    if port is not None:
        protocol += attribute(TARGET_PORT, port.to_bytes(2, "big"))
        flags |= BY_TARGET_PORT
    wanted = attribute(NESTED | TUPLE, attribute(NESTED | TUPLE_PROTOCOL, protocol))
    wanted += attribute(NESTED | FILTER, attribute(FILTER_FLAGS, struct.pack("=I", flags)))
    found = client.dump(NETLINK_NETFILTER, GET_FLOW, _head(family) + wanted)
    return tuple(attributes(body[HEAD_SIZE:]) for body in found.bodies)


def _forget(family: int, flow: bytes) -> None:
    with contextlib.suppress(FileNotFoundError):
        client.do(NETLINK_NETFILTER, DELETE_FLOW, 0, _head(family) + attribute(NESTED | TUPLE, flow))


def _head(family: int) -> bytes:
    """Return `struct nfgenmsg`."""
    return struct.pack("BBH", family, 0, 0)


def _protocol(flow: bytes) -> dict[int, bytes]:
    return attributes(client.value_of(flow, TUPLE_PROTOCOL))


def _end(flow: bytes, address: int, port: int) -> AddressPort:
    """Return one end of a flow; its port is 0 if the protocol has none."""
    found = attributes(client.value_of(flow, TUPLE_IP))
    # IPv6 addresses have the numbers after those of IPv4.
    packed = found.get(address) or found[address + 2]
    family = socket.AF_INET if len(packed) == 4 else socket.AF_INET6
    return socket.inet_ntop(family, packed), int.from_bytes(_protocol(flow).get(port, b""), "big")


def _is_local(family: int, address: str) -> bool:
    """Say whether this host has an address: only its own addresses can be bound."""
    with socket.socket(family, socket.SOCK_DGRAM) as trial:
        try:
            trial.bind((address, 0))
        except OSError:
            return False
    return True


def may_track() -> bool:
    """Say whether this host may track connections. Without that, no rule can translate addresses."""
    return COUNT.exists()


def usage() -> tuple[int, int]:
    """Return how many entries the table has, and its limit; 0 for none. Raises: OSError."""
    return int(COUNT.read_text(encoding="ascii")), int(COUNT_MAX.read_text(encoding="ascii"))


def trace(address: str, port: int, mark: int) -> tuple[str, tuple[str, str] | None]:
    """Send a test packet to the VXLAN port of a neighbour, to see what this host's NAT rules do to it. Takes 0.1 ms.

    Return its source address before NAT, and the addresses of a reply, the sender's first; None if it is not tracked.

    Raises: OSError; EPERM if a rule drops it.
    """
    family, _, _, _, destination = socket.getaddrinfo(address, port, flags=socket.AI_NUMERICHOST)[0]
    with socket.socket(family, socket.SOCK_DGRAM) as trial:
        trial.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
        trial.connect(destination)
        trial.send(NO_VXLAN)
        source, target = trial.getsockname()[:2], trial.getpeername()[:2]
    return source[0], _reply_to(family, source, target)


def _reply_to(family: int, source: AddressPort, target: AddressPort) -> tuple[str, str] | None:
    """Return the addresses of a reply to a UDP packet of this host; None if it is not tracked. Raises: OSError."""
    # IPv6 addresses have the numbers after those of IPv4.
    offset = 0 if family == socket.AF_INET else 2
    addresses, protocol = b"", attribute(PROTOCOL_NUMBER, UDP)
    for (address, port), address_kind, port_kind in (
        (source, IP_SOURCE, SOURCE_PORT),
        (target, IP_TARGET, TARGET_PORT),
    ):
        addresses += attribute(address_kind + offset, socket.inet_pton(family, address))
        protocol += attribute(port_kind, port.to_bytes(2, "big"))
    wanted = attribute(NESTED | TUPLE_IP, addresses) + attribute(NESTED | TUPLE_PROTOCOL, protocol)
    try:
        found = client.ask(NETLINK_NETFILTER, GET_FLOW, _head(family) + attribute(NESTED | TUPLE, wanted))
    except FileNotFoundError:
        return None
    reply = client.value_of(found[HEAD_SIZE:], ANSWER)
    return _end(reply, IP_SOURCE, SOURCE_PORT)[0], _end(reply, IP_TARGET, TARGET_PORT)[0]
