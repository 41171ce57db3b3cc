"""Changes interfaces, addresses and routes in the network namespace of the calling thread.

It builds the netlink messages by hand, as `datapath.devices.interfaces` does to read. A request takes some 20 µs this
way.
"""

from __future__ import annotations

import ipaddress
import socket
import struct

from datapath.devices.interfaces import (
    ADDRESS,
    ADDRESS_HEAD,
    ALIAS,
    DATA,
    DESTINATION,
    FLAGS,
    GATEWAY,
    IFF_UP,
    INFO,
    KIND,
    LABEL,
    LINK,
    LOCAL,
    MAC,
    MASTER,
    MTU,
    NAME,
    NEW_LINK,
    QUEUE,
    ROUTE,
    SCOPE_UNIVERSE,
    TABLE_MAIN,
    VIA_INDEX,
)
from datapath.netlink import client
from datapath.netlink.client import CREATE, EXCLUSIVE, attribute

NEW_ADDRESS, DEL_ADDRESS, NEW_ROUTE, DEL_ROUTE = 20, 21, 24, 25
BROADCAST = 4
BY_FAMILY, IPV6_ADDRESSES = 26, 8
"""Settings of an interface for one family of addresses. Source: linux/if_link.h."""
SCOPE_LINK, UNICAST, BY_ADMINISTRATOR = 253, 1, 4
"""Fields of a route: destinations are on the link itself, each is one host, and `proto static`."""
APPEND = 0x800
OURS = 87
"""`proto` of routes through gateways, by which we recognise them. Nobody else uses it in iproute2's list."""
ANY_SCOPE = 255
"""Matches every route that is to be removed (RT_SCOPE_NOWHERE)."""
ON_LINK = 4
"""Flag of a route: the gateway is on the link, whatever the addresses say."""

Setting = tuple[int, bytes]
"""A setting that only one kind of interface has: its number, and its value."""


def create(name: str, kind: str, *settings: Setting) -> None:
    """Create an interface. Raises: OSError (FileExistsError if the name is in use)."""
    head = LINK.pack(socket.AF_UNSPEC, 0, 0, 0, 0) + attribute(NAME, name.encode() + b"\0")
    _do(NEW_LINK, CREATE | EXCLUSIVE, head + _of_kind(kind, settings))


def set_of_kind(index: int, kind: str, *settings: Setting) -> None:
    """Change settings that only this kind of interface has. Raises: OSError."""
    _change(index, _of_kind(kind, settings))


def set_up(index: int, *, is_up: bool) -> None:
    """Bring an interface up or down. Raises: OSError."""
    _do(NEW_LINK, 0, LINK.pack(socket.AF_UNSPEC, 0, index, IFF_UP if is_up else 0, IFF_UP))


def set_alias(index: int, alias: str) -> None:
    """Set the alias of an interface. Raises: OSError."""
    _change(index, attribute(ALIAS, alias.encode()))


def set_mac(index: int, mac: str) -> None:
    """Set the MAC address of an interface. Raises: OSError."""
    _change(index, attribute(MAC, bytes.fromhex(mac.replace(":", ""))))


def set_mtu(index: int, mtu: int) -> None:
    """Set the MTU of an interface. Raises: OSError."""
    _change(index, attribute(MTU, _number(mtu)))


def set_queue(index: int, frames_max: int) -> None:
    """Set how many frames may wait to be sent. Raises: OSError."""
    _change(index, attribute(QUEUE, _number(frames_max)))


def set_master(index: int, master: int) -> None:
    """Make an interface a port of a bridge, or of none if `master` is 0. Raises: OSError."""
    _change(index, attribute(MASTER, _number(master)))


def set_ipv6_addresses(index: int, mode: int) -> None:
    """Set how the kernel makes the link-local address of an interface. Raises: OSError (EAFNOSUPPORT without IPv6)."""
    by_family = attribute(socket.AF_INET6, attribute(IPV6_ADDRESSES, bytes((mode,))))
    _change(index, attribute(BY_FAMILY, by_family))


def add_address(index: int, cidr: str, flags: int = 0, label: str = "") -> None:
    """Add an address to an interface; only IPv4 addresses have labels.

    Raises: OSError (FileExistsError if it has the address already).
    """
    address = ipaddress.ip_interface(cidr)
    more = attribute(FLAGS, _number(flags)) if flags else b""
    if address.version == 4 and address.network.prefixlen < 31:
        more += attribute(BROADCAST, address.network.broadcast_address.packed)
    if label:
        more += attribute(LABEL, label.encode() + b"\0")
    _do(NEW_ADDRESS, CREATE | EXCLUSIVE, _address(index, address) + more)


def remove_address(index: int, cidr: str) -> None:
    """Remove an address from an interface. Raises: OSError (EADDRNOTAVAIL if it is not there)."""
    _do(DEL_ADDRESS, 0, _address(index, ipaddress.ip_interface(cidr)))


def add_route(index: int, destination: str) -> None:
    """Add a route to destinations on the link itself. Raises: OSError (FileExistsError if there is one)."""
    _do(NEW_ROUTE, CREATE | EXCLUSIVE, _route(index, destination, BY_ADMINISTRATOR))


def append_route(index: int, destination: str) -> None:
    """Add a route of ours to destinations on the link, behind those through other interfaces.

    Raises: OSError (FileExistsError if this interface has it).
    """
    _do(NEW_ROUTE, CREATE | APPEND, _route(index, destination, OURS))


def add_route_through(index: int, destination: str, gateway: str) -> None:
    """Add a route through a gateway on the link. Raises: OSError (FileExistsError if the destination has a route)."""
    body = _route(index, destination, OURS, SCOPE_UNIVERSE, ON_LINK)
    _do(NEW_ROUTE, CREATE | EXCLUSIVE, body + attribute(GATEWAY, ipaddress.ip_address(gateway).packed))


def remove_route(index: int, destination: str) -> None:
    """Remove a route. Raises: OSError (ProcessLookupError if there is none)."""
    _do(DEL_ROUTE, 0, _route(index, destination, 0, ANY_SCOPE))


def _address(index: int, address: ipaddress.IPv4Interface | ipaddress.IPv6Interface) -> bytes:
    family = socket.AF_INET if address.version == 4 else socket.AF_INET6
    head = ADDRESS_HEAD.pack(family, address.network.prefixlen, 0, 0, index)
    return head + attribute(LOCAL, address.ip.packed) + attribute(ADDRESS, address.ip.packed)


def _route(index: int, destination: str, protocol: int, scope: int = SCOPE_LINK, flags: int = 0) -> bytes:
    network = ipaddress.ip_network(destination)
    family = socket.AF_INET if network.version == 4 else socket.AF_INET6
    head = ROUTE.pack(family, network.prefixlen, 0, 0, TABLE_MAIN, protocol, scope, UNICAST, flags)
    return head + attribute(DESTINATION, network.network_address.packed) + attribute(VIA_INDEX, _number(index))


def _number(value: int) -> bytes:
    return struct.pack("=I", value)


def _of_kind(kind: str, settings: tuple[Setting, ...]) -> bytes:
    data = b"".join(attribute(number, value) for number, value in settings)
    return attribute(INFO, attribute(KIND, kind.encode() + b"\0") + attribute(DATA, data))


def _change(index: int, settings: bytes) -> None:
    _do(NEW_LINK, 0, LINK.pack(socket.AF_UNSPEC, 0, index, 0, 0) + settings)


def _do(kind: int, flags: int, body: bytes) -> None:
    client.do(socket.NETLINK_ROUTE, kind, flags, body)
