"""Reads this host's interface addresses, routes and listening ports through ioctl and /proc.

It uses only the standard library, because importing a netlink library would slow down the CLI. `weave attach` uses it
to warn about a route that overlaps a container's subnet. `Checker` uses it to report the ports that local programs
listen on, so that no service takes them over.
"""

from __future__ import annotations

import fcntl
import ipaddress
import os
import socket
import struct
from collections.abc import Iterator, Sequence
from pathlib import Path

SIOCGIFADDR = 0x8915
NAME_SIZE_MAX = 15
"""Bytes of an interface name: IFNAMSIZ without the terminating zero."""
ROUTES = Path("/proc/net/route")
SOCKETS = Path("/proc/self/net")
BRIDGE = "weave"
UP = 1
"""RTF_UP: the route is usable. Source: linux/route.h."""
CATCH_ALL_BITS = 8
"""Routes with a prefix up to this length, such as a VPN's 0.0.0.0/1 or 10.0.0.0/8, do not show which subnets are used.
"""
FILES = {"tcp": ("tcp", "tcp6"), "udp": ("udp", "udp6")}
STATES = {"tcp": "0A", "udp": "07"}
"""The values of the state column for a listening TCP socket and an unconnected UDP socket."""


def ipv4_of(name: str) -> str:
    """Return the IPv4 address of an interface; empty if it has none or does not exist."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asking:
        try:
            answer = fcntl.ioctl(asking.fileno(), SIOCGIFADDR, struct.pack("256s", os.fsencode(name)[:NAME_SIZE_MAX]))
        except OSError:
            return ""
    return socket.inet_ntoa(answer[20:24])


def overlap(cidr: str, routes: Path = ROUTES, bridge: str = BRIDGE) -> str:
    """Return a route that overlaps an IPv4 CIDR, which may have host bits set; empty if there is none.

    Routes through the weave bridge, the default route and the catch-all routes of VPNs are ignored. An invalid CIDR
    overlaps nothing; it is rejected elsewhere.
    """
    try:
        wanted = ipaddress.IPv4Network(cidr, strict=False)
        lines = routes.read_text().splitlines()[1:]
    except (ValueError, OSError):
        return ""
    found = (route for route in _routes(lines, bridge) if route.overlaps(wanted))
    return next((str(route) for route in found if route.prefixlen > CATCH_ALL_BITS or route.subnet_of(wanted)), "")


def _routes(lines: list[str], bridge: str) -> Iterator[ipaddress.IPv4Network]:
    for line in lines:
        device, destination, _, flags, _, _, _, mask, *_ = line.split()
        if device != bridge and int(flags, 16) & UP and int(mask, 16):
            # The kernel prints these values in host byte order.
            network, netmask = (socket.inet_ntoa(struct.pack("=I", int(text, 16))) for text in (destination, mask))
            yield ipaddress.IPv4Network(f"{network}/{netmask}", strict=False)


def listening_on(ports: Sequence[tuple[str, int]], *, on_loopback: bool = False) -> tuple[tuple[str, int], ...]:
    """Return those of `ports` (protocol and number) on which local programs listen, in the same order.

    With `on_loopback`, only sockets bound to a loopback address count; otherwise only the others do. O(listeners), for
    UDP O(sockets).
    """
    protocols = dict.fromkeys(protocol for protocol, _ in ports)
    listened = {(protocol, port) for protocol in protocols for port in _listening_ports(protocol, on_loopback)}
    return tuple(port for port in ports if port in listened)


def _listening_ports(protocol: str, on_loopback: bool) -> Iterator[int]:
    for name in FILES[protocol]:
        try:
            lines = (SOCKETS / name).open(encoding="ascii")
        except FileNotFoundError:
            # The kernel has no IPv6.
            continue
        with lines:
            next(lines)
            for line in lines:
                _, local, _, state, _ = line.split(maxsplit=4)
                if state == STATES[protocol]:
                    address, _, port = local.partition(":")
                    if _is_loopback(address) == on_loopback:
                        yield int(port, 16)
                elif protocol == "tcp":
                    # Listening sockets come first. The rest, perhaps a hundred thousand connections, need not be read.
                    break


def _is_loopback(text: str) -> bool:
    """Return whether an address from /proc is loopback. It is printed as 32-bit words in host byte order."""
    words = (int(text[start : start + 8], 16) for start in range(0, len(text), 8))
    found = ipaddress.ip_address(b"".join(struct.pack("=I", word) for word in words))
    mapped = found.ipv4_mapped if isinstance(found, ipaddress.IPv6Address) else None
    return (mapped or found).is_loopback
