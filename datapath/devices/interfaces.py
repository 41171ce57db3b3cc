"""Reads links, addresses, routes and routing rules in the calling thread's network namespace.

pyroute2 decodes all messages except those for links. A host may have thousands of links, so this module parses them
itself and reads only the attributes that it needs. Dumping 600 links takes 21 ms this way, and 260 ms with pyroute2.
"""

from __future__ import annotations

import errno
import ipaddress
import socket
import struct
from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache

from pyroute2.netlink.rtnl import RTM_GETADDR, RTM_GETLINK, RTM_GETROUTE, RTM_GETRULE, RTMGRP_LINK, rt_scope
from pyroute2.netlink.rtnl.fibmsg import fibmsg
from pyroute2.netlink.rtnl.ifaddrmsg import ifaddrmsg
from pyroute2.netlink.rtnl.ifinfmsg import IFF_LOOPBACK, IFF_UP
from pyroute2.netlink.rtnl.rtmsg import rtmsg

from datapath.netlink import client, iproute
from datapath.netlink.client import attribute, attributes

IFINFOMSG = struct.Struct("=BxHiII")
"""`struct ifinfomsg`: family, device type, index, flags, change mask."""
IFLA_ADDRESS, IFLA_IFNAME, IFLA_MTU, IFLA_LINK, IFLA_MASTER = 1, 3, 4, 5, 10
IFLA_TXQLEN, IFLA_LINKINFO, IFLA_IFALIAS, IFLA_EXT_MASK = 13, 18, 20, 29
IFLA_INFO_KIND, IFLA_INFO_DATA, IFLA_INFO_SLAVE_DATA, IFLA_BRPORT_STATE = 1, 2, 5, 1
RTEXT_FILTER_SKIP_STATS = 1 << 3
"""Source: linux/if_link.h, linux/rtnetlink.h."""
WITHOUT_STATISTICS = attribute(IFLA_EXT_MASK, struct.pack("=I", RTEXT_FILTER_SKIP_STATS))
TABLE_MAIN, TABLE_LOCAL = 254, 255
SCOPE_UNIVERSE: int = rt_scope["universe"]
"""The scope of addresses that other hosts can reach, which excludes IPv6 link-local addresses."""
IP_FAMILIES = (socket.AF_INET, socket.AF_INET6)
Network = ipaddress.IPv4Network | ipaddress.IPv6Network


@dataclass(frozen=True, slots=True)
class Interface:
    """A snapshot of a link."""

    index: int
    """The ifindex in its namespace."""
    name: str
    flags: int
    """`IFF_UP` and so on."""
    kind: str
    """`veth`, `bridge` and so on; empty for a physical device."""
    alias: str
    """`ifalias`, which any program can set; may be empty."""
    mac: str
    """MAC address; empty if it has none."""
    mtu: int
    master: int
    """Index of the bridge that it is a port of; 0 if there is none."""
    peer: int
    """Index of the other end of a veth pair, in that end's namespace; 0 if there is none."""
    queue: int
    """The transmit queue length (`txqueuelen`)."""
    port_state: int | None
    """The STP state (`BR_STATE_*`); None if it is not a bridge port."""
    settings: Mapping[int, bytes]
    """Kind-specific attributes (IFLA_INFO_DATA), by type."""

    @property
    def is_up(self) -> bool:
        """The administrative state; the link may still have no carrier."""
        return bool(self.flags & IFF_UP)

    @property
    def is_loopback(self) -> bool:
        return bool(self.flags & IFF_LOOPBACK)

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

    destination: Network
    index: int
    """Index of the egress interface; 0 for a multipath route."""
    table: int
    """Number of the routing table."""
    gateway: str
    """Address of the gateway; empty if there is none, or one of the other family."""
    protocol: int
    """The routing protocol, as in `/etc/iproute2/rt_protos`."""


@dataclass(frozen=True, slots=True)
class RoutingRule:
    """A policy routing rule, as shown by `ip rule`."""

    priority: int
    destination: Network
    input_device: str
    """Empty if the rule matches any."""
    mark: int
    action: int
    """`FR_ACT_*`."""


def find(name: str) -> Interface | None:
    """Return an interface by name; None when there is none. Raises: OSError."""
    name_attribute = attribute(IFLA_IFNAME, name.encode() + b"\0")
    return _get(IFINFOMSG.pack(socket.AF_UNSPEC, 0, 0, 0, 0) + name_attribute + WITHOUT_STATISTICS)


def find_by_index(index: int) -> Interface | None:
    """Return an interface by index; None when there is none. Raises: OSError."""
    return _get(IFINFOMSG.pack(socket.AF_UNSPEC, 0, index, 0, 0) + WITHOUT_STATISTICS)


def index_of(name: str) -> int:
    """Return the index of an interface, which takes a tenth of the time of `find`. Raises: OSError (ENODEV)."""
    try:
        return socket.if_nametoindex(name)
    except OSError as error:
        # This exception has no errno.
        raise OSError(errno.ENODEV, f"interface {name} does not exist") from error


def is_there(index: int) -> bool:
    """Return whether there is an interface with this index."""
    try:
        return bool(socket.if_indextoname(index))
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
        return False


def interfaces(*, master: int = 0, kind: str = "") -> tuple[Interface, ...]:
    """Return all interfaces, or only the ports of a bridge, or only those of one kind. Raises: OSError."""
    head = IFINFOMSG.pack(socket.AF_UNSPEC, 0, 0, 0, 0)
    if master:
        head += attribute(IFLA_MASTER, struct.pack("=I", master))
    if kind:
        head += attribute(IFLA_LINKINFO, attribute(IFLA_INFO_KIND, kind.encode() + b"\0"))
    dump = client.dump(socket.NETLINK_ROUTE, RTM_GETLINK, head + WITHOUT_STATISTICS)
    by_index = {link.index: link for link in map(parse, dump.bodies)}
    # An inconsistent dump may contain deleted interfaces.
    return tuple(link for link in by_index.values() if dump.is_consistent or is_there(link.index))


def subscribe() -> socket.socket:
    """Return a non-blocking socket that receives link notifications. Raises: OSError."""
    return client.subscribe(socket.NETLINK_ROUTE, RTMGRP_LINK)


def addresses(index: int = 0) -> tuple[IpAddress, ...]:
    """Return the IP addresses of one interface, or of all. Raises: OSError."""
    messages = _dump_of_interface(RTM_GETADDR, iproute.message(ifaddrmsg, index=index))
    parsed = (_parse_address(message) for message in messages if message["family"] in IP_FAMILIES)
    return tuple(dict.fromkeys(address for address in parsed if index in (0, address.index)))


def global_addresses() -> tuple[IpAddress, ...]:
    """Return the IP addresses of all interfaces that have global scope. Raises: OSError."""
    dump = client.dump(socket.NETLINK_ROUTE, RTM_GETADDR, iproute.encode(iproute.message(ifaddrmsg)))
    # Every veth has a link-local address, so check the family and scope fields before decoding.
    payloads = (body for body in dump.bodies if body[0] in IP_FAMILIES and body[3] == SCOPE_UNIVERSE)
    return tuple(dict.fromkeys(_parse_address(iproute.decode(ifaddrmsg, body)) for body in payloads))


def routes(family: int, index: int = 0) -> tuple[Route, ...]:
    """Return the IPv4 or IPv6 routes of all tables, through one interface or through any. Raises: OSError."""
    request = iproute.message(rtmsg, [("RTA_OIF", index)] if index else [], family=family)
    parsed = (
        _parse_route(message) for message in _dump_of_interface(RTM_GETROUTE, request) if message["family"] == family
    )
    return tuple(dict.fromkeys(route for route in parsed if index in (0, route.index)))


def default_routes(family: int) -> tuple[Route, ...]:
    """Return the default routes of all tables. Raises: OSError."""
    payloads = client.dump(socket.NETLINK_ROUTE, RTM_GETROUTE, iproute.encode(iproute.message(rtmsg, family=family)))
    # A router may have a million routes, so check the first two fields, family and prefix length, before decoding.
    prefix = bytes((family, 0))
    return tuple(_parse_route(iproute.decode(rtmsg, body)) for body in payloads.bodies if body.startswith(prefix))


def route_to(address: str, mark: int = 0) -> tuple[int, str]:
    """Return the egress interface's index and the source address for a destination, like `ip route get`.

    Raises: OSError, also if there is no route.
    """
    route = iproute.decode(rtmsg, client.get(socket.NETLINK_ROUTE, RTM_GETROUTE, _route_request(address, mark)))
    return route.get_attr("RTA_OIF", 0), route.get_attr("RTA_PREFSRC", "")


def routing_rules(family: int) -> tuple[RoutingRule, ...]:
    """Return the IPv4 or IPv6 policy routing rules. Raises: OSError."""
    messages = iproute.dump(RTM_GETRULE, iproute.message(fibmsg, family=family))
    return tuple(_parse_rule(message) for message in messages if message["family"] == family)


def parse_rule(body: bytes) -> RoutingRule | None:
    """Return the routing rule in a notification; None if it is not an IPv4 or IPv6 rule. Raises: OSError."""
    message = iproute.decode(fibmsg, body)
    return _parse_rule(message) if message["family"] in IP_FAMILIES else None


def parse(body: bytes) -> Interface:
    """Return the interface that a message describes."""
    _, _, index, flags, _ = IFINFOMSG.unpack_from(body)
    values = attributes(body[IFINFOMSG.size :])
    info = attributes(values.get(IFLA_LINKINFO, b""))
    state = attributes(info.get(IFLA_INFO_SLAVE_DATA, b"")).get(IFLA_BRPORT_STATE)
    return Interface(
        index=index,
        name=_text(values.get(IFLA_IFNAME)),
        flags=flags,
        kind=_text(info.get(IFLA_INFO_KIND)),
        alias=_text(values.get(IFLA_IFALIAS)),
        mac=values.get(IFLA_ADDRESS, b"").hex(":"),
        mtu=_number(values.get(IFLA_MTU)),
        master=_number(values.get(IFLA_MASTER)),
        peer=_number(values.get(IFLA_LINK)),
        queue=_number(values.get(IFLA_TXQLEN)),
        port_state=state[0] if state else None,
        settings=attributes(info.get(IFLA_INFO_DATA, b"")),
    )


@lru_cache(4_096)
def _route_request(address: str, mark: int) -> bytes:
    """Encoding takes pyroute2 longer than the lookup and its response, and each neighbour is looked up regularly."""
    target = ipaddress.ip_address(address.partition("%")[0])
    family = socket.AF_INET if target.version == 4 else socket.AF_INET6
    selectors = (("RTA_DST", str(target)), ("RTA_MARK", mark))
    return iproute.encode(iproute.message(rtmsg, selectors, family=family, dst_len=target.max_prefixlen))


def _get(request: bytes) -> Interface | None:
    try:
        return parse(client.get(socket.NETLINK_ROUTE, RTM_GETLINK, request))
    except OSError as error:
        if error.errno == errno.ENODEV:
            return None
        raise


def _dump_of_interface(message_type: int, request: iproute.Message) -> list[iproute.Message]:
    """Return a dump that may be filtered by interface; empty if that interface does not exist."""
    try:
        return iproute.dump(message_type, request)
    except OSError as error:
        if error.errno == errno.ENODEV:
            return []
        raise


def _parse_address(message: iproute.Message) -> IpAddress:
    # On a point-to-point link, IFA_ADDRESS is the peer's address.
    address = message.get_attr("IFA_LOCAL") or message.get_attr("IFA_ADDRESS")
    flags, label = message.get_attr("IFA_FLAGS", message["flags"]), message.get_attr("IFA_LABEL")
    cidr = f"{address}/{message['prefixlen']}"
    return IpAddress(message["index"], cidr, message["scope"], flags, None if label is None else _name(label))


def _parse_route(message: iproute.Message) -> Route:
    return Route(
        destination=_destination(message, "RTA_DST"),
        index=message.get_attr("RTA_OIF", 0),
        table=message.get_attr("RTA_TABLE", message["table"]),
        gateway=message.get_attr("RTA_GATEWAY", ""),
        protocol=message["proto"],
    )


def _parse_rule(message: iproute.Message) -> RoutingRule:
    return RoutingRule(
        priority=message.get_attr("FRA_PRIORITY", 0),
        destination=_destination(message, "FRA_DST"),
        input_device=_name(message.get_attr("FRA_IIFNAME", "")),
        mark=message.get_attr("FRA_FWMARK", 0),
        action=message["action"],
    )


def _destination(message: iproute.Message, name: str) -> Network:
    address = message.get_attr(name, "0.0.0.0" if message["family"] == socket.AF_INET else "::")
    return ipaddress.ip_network((address, message["dst_len"]), strict=False)


def _name(value: str | bytes) -> str:
    """Return a string attribute; pyroute2 leaves it as bytes if it is not valid UTF-8."""
    return value if isinstance(value, str) else _text(value)


def _number(value: bytes | None) -> int:
    return 0 if value is None else int(struct.unpack("=I", value)[0])


def _text(value: bytes | None) -> str:
    return "" if value is None else value.rstrip(b"\0").decode(errors="replace")
