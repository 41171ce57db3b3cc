"""Reads interfaces, addresses and routes in the network namespace of the calling thread.

It decodes only the fields that the data path needs, so it takes microseconds for each entry. A host may have thousands
of interfaces, and some are read again after each change. Lists that change during the read are handled by
`datapath.netlink.client.dump`.
"""

from __future__ import annotations

import errno
import ipaddress
import socket
import struct
from collections.abc import Mapping
from dataclasses import dataclass

from datapath.netlink import client
from datapath.netlink.client import attribute, attributes

NEW_LINK, DEL_LINK, GET_LINK, GET_ADDRESS, GET_ROUTE = 16, 17, 18, 22, 26
"""Source of all numbers: linux/rtnetlink.h, linux/if_link.h, linux/if_addr.h."""
LINK = struct.Struct("=BxHiII")
"""`struct ifinfomsg`: family, hardware type, index, flags, mask."""
ADDRESS_HEAD = struct.Struct("=BBBBI")
"""`struct ifaddrmsg`: family, length of prefix, flags, scope, index."""
ROUTE = struct.Struct("=BBBBBBBBI")
"""`struct rtmsg`: family, lengths of destination and source, TOS, table, protocol, scope, type, flags."""
MAC, NAME, MTU, PEER, MASTER, QUEUE, INFO, ALIAS, EXTENDED = 1, 3, 4, 5, 10, 13, 18, 20, 29
KIND, DATA, PORT_DATA = 1, 2, 5
"""Attributes inside `INFO`."""
PORT_STATE = 1
WITHOUT_STATISTICS = struct.pack("=HHI", 8, EXTENDED, 1 << 3)
IFF_UP, IFF_LOOPBACK = 1, 8
ADDRESS, LOCAL, LABEL, FLAGS = 1, 2, 3, 8
DESTINATION, VIA_INDEX, GATEWAY, SOURCE, TABLE = 1, 4, 5, 7, 15
TABLE_MAIN = 254
SCOPE_UNIVERSE = 0
"""Scope of addresses that other hosts can reach. A link-local IPv6 address, which every link has, has another scope."""


@dataclass(frozen=True, slots=True)
class Interface:
    """An interface as it was when it was read."""

    index: int
    """Its number in its namespace."""
    name: str
    flags: int
    """`IFF_UP` and so on."""
    kind: str
    """`veth`, `bridge` and so on; empty for hardware."""
    alias: str
    """A text that any program can set (`ifalias`); empty if there is none."""
    mac: str
    """MAC address; empty if it has none."""
    mtu: int
    master: int
    """Index of the bridge that it is a port of; 0 if there is none."""
    peer: int
    """Index of the other end of a veth pair, in that end's namespace; 0 if there is none."""
    queue: int
    """Limit on the frames that wait to be sent."""
    port_state: int | None
    """Its state as a port of a bridge, see `linux/if_bridge.h`; None if it is none."""
    settings: Mapping[int, bytes]
    """Settings that only its kind has, by attribute."""

    @property
    def is_up(self) -> bool:
        """Whether it was set up; it may still lack a carrier."""
        return bool(self.flags & IFF_UP)

    def number(self, attribute: int) -> int:
        """Return a setting of one byte as a number; 0 when it is missing."""
        return (self.settings.get(attribute) or b"\0")[0]


@dataclass(frozen=True, slots=True)
class IpAddress:
    """An address on an interface."""

    index: int
    """Index of the interface."""
    cidr: str
    """Address and prefix length."""
    scope: int
    """`SCOPE_UNIVERSE` if others can reach it."""
    flags: int
    """`IFA_F_NODAD` and so on."""
    label: str | None
    """Only IPv4 addresses have labels."""


@dataclass(frozen=True, slots=True)
class Route:
    """An entry of a routing table."""

    destination: ipaddress.IPv4Network | ipaddress.IPv6Network
    index: int
    """Index of the interface; 0 when it has several."""
    table: int
    """Number of the routing table."""
    gateway: str
    """Address of the gateway; empty if there is none, or one of the other family."""
    protocol: int
    """Number of who made it, as in `/etc/iproute2/rt_protos`."""


def find(name: str) -> Interface | None:
    """Return an interface by name; None when there is none. Raises: OSError."""
    name_attribute = attribute(NAME, name.encode() + b"\0")
    return _get(LINK.pack(socket.AF_UNSPEC, 0, 0, 0, 0) + name_attribute + WITHOUT_STATISTICS)


def find_by_index(index: int) -> Interface | None:
    """Return an interface by index; None when there is none. Raises: OSError."""
    return _get(LINK.pack(socket.AF_UNSPEC, 0, index, 0, 0) + WITHOUT_STATISTICS)


def index_of(name: str) -> int:
    """Return the index of an interface, which takes a tenth of the time of `find`. Raises: OSError (ENODEV)."""
    try:
        return socket.if_nametoindex(name)
    except OSError as error:
        # This exception has no errno.
        raise OSError(errno.ENODEV, f"there is no interface {name}") from error


def is_there(index: int) -> bool:
    """Say whether there is an interface with this index."""
    try:
        return bool(socket.if_indextoname(index))
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
        return False


def interfaces(*, master: int = 0, kind: str = "") -> tuple[Interface, ...]:
    """Return all interfaces, or only the ports of a bridge, or only those of one kind. Raises: OSError."""
    head = LINK.pack(socket.AF_UNSPEC, 0, 0, 0, 0)
    if master:
        head += attribute(MASTER, struct.pack("=I", master))
    if kind:
        head += attribute(INFO, attribute(KIND, kind.encode() + b"\0"))
    found = client.dump(socket.NETLINK_ROUTE, GET_LINK, head + WITHOUT_STATISTICS)
    by_index = {link.index: link for link in map(parse, found.bodies)}
    # A list of several attempts may contain deleted interfaces, which must not be taken for existing ones.
    return tuple(link for link in by_index.values() if found.is_consistent or is_there(link.index))


def addresses(index: int = 0) -> tuple[IpAddress, ...]:
    """Return the addresses of an interface, or of all. Raises: OSError."""
    request = ADDRESS_HEAD.pack(socket.AF_UNSPEC, 0, 0, 0, index)
    try:
        bodies = client.dump(socket.NETLINK_ROUTE, GET_ADDRESS, request).bodies
    except OSError as error:
        if error.errno == errno.ENODEV:
            return ()
        raise
    found = (_parse_address(body) for body in bodies)
    return tuple(dict.fromkeys(item for item in found if item is not None and index in (0, item.index)))


def routes(family: int) -> tuple[Route, ...]:
    """Return the routes of IPv4 or IPv6, in all tables. Raises: OSError."""
    bodies = client.dump(socket.NETLINK_ROUTE, GET_ROUTE, ROUTE.pack(family, 0, 0, 0, 0, 0, 0, 0, 0)).bodies
    return tuple(dict.fromkeys(_parse_route(body) for body in bodies if body[0] == family))


def route_to(address: str) -> tuple[int, str]:
    """Return by which interface, given by index, and from which of this host's addresses packets leave for another.

    Raises: OSError, without a route.
    """
    target = ipaddress.ip_address(address)
    family = socket.AF_INET if target.version == 4 else socket.AF_INET6
    request = ROUTE.pack(family, target.max_prefixlen, 0, 0, 0, 0, 0, 0, 0) + attribute(DESTINATION, target.packed)
    values = attributes(client.ask(socket.NETLINK_ROUTE, GET_ROUTE, request)[ROUTE.size :])
    source = values.get(SOURCE)
    return _number(values.get(VIA_INDEX)), "" if source is None else socket.inet_ntop(family, source)


def parse(body: bytes) -> Interface:
    """Return the interface that a message describes."""
    _, _, index, flags, _ = LINK.unpack_from(body)
    values = attributes(body[LINK.size :])
    info = attributes(values.get(INFO, b""))
    state = attributes(info.get(PORT_DATA, b"")).get(PORT_STATE)
    return Interface(
        index=index,
        name=_text(values.get(NAME)),
        flags=flags,
        kind=_text(info.get(KIND)),
        alias=_text(values.get(ALIAS)),
        mac=values.get(MAC, b"").hex(":"),
        mtu=_number(values.get(MTU)),
        master=_number(values.get(MASTER)),
        peer=_number(values.get(PEER)),
        queue=_number(values.get(QUEUE)),
        port_state=state[0] if state else None,
        settings=attributes(info.get(DATA, b"")),
    )


def _get(request: bytes) -> Interface | None:
    try:
        return parse(client.ask(socket.NETLINK_ROUTE, GET_LINK, request))
    except OSError as error:
        if error.errno == errno.ENODEV:
            return None
        raise


def _parse_address(body: bytes) -> IpAddress | None:
    family, prefix, flags, scope, index = ADDRESS_HEAD.unpack_from(body)
    if family not in (socket.AF_INET, socket.AF_INET6):
        return None
    values = attributes(body[ADDRESS_HEAD.size :])
    # On a point-to-point link, ADDRESS is that of the other end.
    address = socket.inet_ntop(family, values.get(LOCAL) or values[ADDRESS])
    label = values.get(LABEL)
    all_flags = _number(values[FLAGS]) if FLAGS in values else flags
    return IpAddress(index, f"{address}/{prefix}", scope, all_flags, None if label is None else _text(label))


def _parse_route(body: bytes) -> Route:
    family, length, _, _, table, protocol, *_ = ROUTE.unpack_from(body)
    values = attributes(body[ROUTE.size :])
    is_ipv4 = family == socket.AF_INET
    address = values.get(DESTINATION, bytes(4 if is_ipv4 else 16))
    network = (ipaddress.IPv4Network if is_ipv4 else ipaddress.IPv6Network)((address, length))
    table = _number(values[TABLE]) if TABLE in values else table
    gateway = socket.inet_ntop(family, values[GATEWAY]) if GATEWAY in values else ""
    return Route(network, _number(values.get(VIA_INDEX)), table, gateway, protocol)


def _number(value: bytes | None) -> int:
    return 0 if value is None else int(struct.unpack("=I", value)[0])


def _text(value: bytes | None) -> str:
    return "" if value is None else value.rstrip(b"\0").decode(errors="replace")
