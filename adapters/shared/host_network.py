"""Reads this host's listening sockets, interface addresses and routes with only the standard library.

The functions for addresses and routes (`ipv4_of` and `overlap`) exist mainly for the CLI. It has to start in
milliseconds and works without an agent, so it cannot use pyroute2 or `datapath`. The agent follows addresses and
routes over netlink (`datapath.netlink.interfaces`).
"""

import errno
import fcntl
import functools
import ipaddress
import os
import socket
import struct
import sys
from collections.abc import Container, Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from adapters.shared import sock_diag
from adapters.shared.sock_diag import ListeningSocket
from core.defaults import BRIDGE

SIOCGIFADDR, SIOCGIFNETMASK, SIOCGIFMTU = 0x8915, 0x891B, 0x8921
NAME_SIZE_MAX = 15
"""Bytes of an interface name: IFNAMSIZ without the terminating zero."""
ROUTES = Path("/proc/net/route")
SOCKETS = Path("/proc/self/net")
UP = 1
"""RTF_UP: the route is usable. Source: linux/route.h."""
CATCH_ALL_BITS = 8
"""Routes with a prefix up to this length, such as a VPN's 0.0.0.0/1 or 10.0.0.0/8, do not show which subnets are used.
"""
FILES = {"tcp": ("tcp", "tcp6"), "udp": ("udp", "udp6")}
PROTOCOLS = {"tcp": socket.IPPROTO_TCP, "udp": socket.IPPROTO_UDP}
STATES = {"tcp": 10, "udp": 7}
"""The states of a listening TCP socket and an unconnected UDP socket. Source: net/tcp_states.h."""
NO_SOCK_DIAG = (errno.ENOENT, errno.EPROTONOSUPPORT, errno.EOPNOTSUPP, errno.EINVAL, errno.EACCES, errno.EPERM)
"""The errors of a kernel that lacks a module such as `udp_diag`, and of a security policy that forbids it."""
Place = tuple[str, str, int]
"""A protocol, an address in its canonical form, and a port number."""


class PortsInUse(NamedTuple):
    """The protocols and numbers of ports on which local programs listen."""

    beyond_loopback: tuple[tuple[str, int], ...] = ()
    on_loopback: tuple[tuple[str, int], ...] = ()


def ipv4_of(name: str) -> str:
    """Return the IPv4 address of an interface; empty if it has none or does not exist."""
    value = _query_interface(name, SIOCGIFADDR)
    return socket.inet_ntoa(value[4:8]) if value else ""


def prefix_of(name: str) -> int:
    """Return the prefix length of an interface's IPv4 address; 0 if it has none or does not exist."""
    return int.from_bytes(_query_interface(name, SIOCGIFNETMASK)[4:8]).bit_count()


def mtu_of(name: str) -> int:
    """Return the MTU of an interface; 0 if it does not exist."""
    return int.from_bytes(_query_interface(name, SIOCGIFMTU)[:4], sys.byteorder)


def _query_interface(name: str, request: int) -> bytes:
    """Return what follows the name in the kernel's `struct ifreq`; empty on an error. Source: netdevice(7)."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        try:
            ifreq = fcntl.ioctl(sock.fileno(), request, struct.pack("256s", os.fsencode(name)[:NAME_SIZE_MAX]))
        except OSError:
            return b""
    return ifreq[NAME_SIZE_MAX + 1 :]


def overlap(cidr: str, routes: Path = ROUTES, bridge: str = BRIDGE) -> str:
    """Return a route that overlaps an IPv4 CIDR, which may have host bits set; empty if there is none.

    Routes through the weave bridge, the default route and the catch-all routes of VPNs are ignored. An invalid CIDR
    overlaps nothing; it is rejected elsewhere.
    """
    try:
        wanted = ipaddress.IPv4Network(cidr, strict=False)
        with routes.open(errors="replace") as lines:
            next(lines, "")
            overlapping = _overlapping_routes(lines, wanted, bridge)
            conflicts = (route for route in overlapping if route.prefixlen > CATCH_ALL_BITS or route.subnet_of(wanted))
            return str(next(conflicts, ""))
    except ValueError, OSError:
        return ""


def _overlapping_routes(
    lines: Iterable[str], wanted: ipaddress.IPv4Network, bridge: str
) -> Iterator[ipaddress.IPv4Network]:
    # A router may have a million routes, so they are compared as the numbers that /proc prints.
    wanted_network, wanted_mask = (socket.htonl(int(part)) for part in (wanted.network_address, wanted.netmask))
    for line in lines:
        device, destination, _, flags, _, _, _, mask, *_ = line.split()
        overlaps = not (int(destination, 16) ^ wanted_network) & int(mask, 16) & wanted_mask
        if overlaps and device != bridge and int(flags, 16) & UP and int(mask, 16):
            network, netmask = map(_parse_address, (destination, mask))
            yield ipaddress.IPv4Network(f"{network}/{netmask}", strict=False)


def listening_on(ports: Sequence[tuple[str, int]]) -> PortsInUse:
    """Return those of `ports` on which local programs listen, in the same order. Raises: OSError."""
    beyond_loopback, on_loopback = set[tuple[str, int]](), set[tuple[str, int]]()
    for protocol in dict.fromkeys(protocol for protocol, _ in ports):
        numbers = [number for other, number in ports if other == protocol]
        for listener in listening_sockets(protocol, numbers):
            in_use = on_loopback if _unmapped(listener.address).is_loopback else beyond_loopback
            in_use.add((protocol, listener.port))
    return PortsInUse(
        tuple(port for port in ports if port in beyond_loopback), tuple(port for port in ports if port in on_loopback)
    )


def listening_at(places: Sequence[Place]) -> tuple[Place, ...]:
    """Return those of `places` at which local programs accept connections, in the same order. Raises: OSError."""
    bound = set[Place]()
    for protocol in dict.fromkeys(protocol for protocol, _, _ in places):
        for listener in listening_sockets(protocol, sorted({port for other, _, port in places if other == protocol})):
            bound.add((protocol, str(_unmapped(listener.address)), listener.port))

    def is_in_use(protocol: str, address: str, port: int) -> bool:
        # A socket bound to `::` usually accepts IPv4 as well.
        covering = (address, "::") if ":" in address else (address, "::", "0.0.0.0")
        return any((protocol, other, port) in bound for other in covering)

    return tuple(place for place in places if is_in_use(*place))


def listening_sockets(protocol: str, ports: Sequence[int]) -> Iterator[ListeningSocket]:
    """Yield the IPv4 and IPv6 sockets for `tcp` or `udp` that listen on one of `ports`. Raises: OSError."""
    if _has_sock_diag(protocol):
        return sock_diag.sockets_on(PROTOCOLS[protocol], STATES[protocol], ports)
    return _sockets_in_proc(protocol, frozenset(ports))


@functools.cache
def _has_sock_diag(protocol: str) -> bool:
    """This probes only once, because the kernel runs modprobe for each request that fails. Raises: OSError."""
    try:
        list(sock_diag.sockets_on(PROTOCOLS[protocol], STATES[protocol], (0,)))
    except OSError as error:
        if error.errno not in NO_SOCK_DIAG:
            raise
        return False
    return True


def _sockets_in_proc(protocol: str, ports: Container[int]) -> Iterator[ListeningSocket]:
    """The kernel prints every socket here, which takes a tenth of a second with 10,000 UDP sockets."""
    for name in FILES[protocol]:
        try:
            lines = (SOCKETS / name).open(encoding="ascii")
        except FileNotFoundError:
            # The kernel has no IPv6.
            continue
        with lines:
            next(lines)
            for line in lines:
                fields = line.split()
                if int(fields[3], 16) == STATES[protocol]:
                    address, _, port = fields[1].partition(":")
                    if int(port, 16) in ports:
                        yield ListeningSocket(_parse_address(address), int(port, 16), int(fields[9]))
                elif protocol == "tcp":
                    # Listening sockets come first. The rest, perhaps a hundred thousand connections, need not be read.
                    break


def _parse_address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    """Parse an address from /proc, which is printed as 32-bit words in host byte order."""
    words = (int(text[start : start + 8], 16) for start in range(0, len(text), 8))
    return ipaddress.ip_address(b"".join(struct.pack("=I", word) for word in words))


def _unmapped(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return mapped or address
