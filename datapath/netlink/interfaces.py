"""Reads links, addresses, routes and routing rules in the calling thread's network namespace.

Other programs control the size of these tables: a host may have thousands of links, addresses and rules, and a million
routes. This module therefore parses the messages itself, and reads only the attributes that it needs. Routes are
filtered before that, by the kernel where possible.
"""

import errno
import functools
import ipaddress
import socket
import struct
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from pyroute2.netlink.rtnl import RTM_GETADDR, RTM_GETLINK, RTM_GETROUTE, RTM_GETRULE, RTMGRP_LINK, rt_scope
from pyroute2.netlink.rtnl.ifinfmsg import IFF_LOOPBACK, IFF_UP

from datapath.netlink import client
from datapath.netlink.client import attribute, attributes, value_of

IFINFOMSG = struct.Struct("=BxHiII")
"""`struct ifinfomsg`: family, device type, index, flags, change mask."""
IFLA_ADDRESS, IFLA_IFNAME, IFLA_MTU, IFLA_LINK, IFLA_QDISC, IFLA_MASTER = 1, 3, 4, 5, 6, 10
IFLA_TXQLEN, IFLA_LINKINFO, IFLA_IFALIAS, IFLA_EXT_MASK = 13, 18, 20, 29
IFLA_AF_SPEC, IFLA_LINK_NETNSID, IFLA_TARGET_NETNSID, IFLA_INET6_CONF = 26, 37, 46, 2
IFLA_INFO_KIND, IFLA_INFO_DATA, IFLA_INFO_SLAVE_DATA, IFLA_BRPORT_STATE = 1, 2, 5, 1
RTEXT_FILTER_SKIP_STATS = 1 << 3
"""Source: linux/if_link.h, linux/rtnetlink.h."""
IFADDRMSG = struct.Struct("=BBBBI")
"""`struct ifaddrmsg`: family, prefix length, flags, scope, index."""
IFA_ADDRESS, IFA_LOCAL, IFA_LABEL, IFA_FLAGS, IFA_TARGET_NETNSID = 1, 2, 3, 8, 10
RTMSG = struct.Struct("=BB2xBBxB4x")
"""`struct rtmsg`: family, prefix length, table, protocol, type. In a rule's header, the last one is the action."""
RTA_DST, RTA_OIF, RTA_GATEWAY, RTA_PREFSRC, RTA_TABLE, RTA_MARK = 1, 4, 5, 7, 15, 16
RTN_LOCAL = 2
FRA_DST, FRA_IIFNAME, FRA_PRIORITY, FRA_FWMARK, FRA_TABLE, FRA_SPORT_RANGE = 1, 3, 6, 10, 15, 23
"""Source: linux/if_addr.h, linux/rtnetlink.h, linux/fib_rules.h."""
FILTERED_DUMPS_MAX = 8
"""A filtered dump still makes the kernel walk all routes. This many cost about as much as reading every route once."""
NO_ROUTE = (errno.ENETUNREACH, errno.EHOSTUNREACH, errno.EINVAL, errno.EACCES, errno.EAGAIN)
"""The errors of a lookup that finds no route, or one of type unreachable, blackhole, prohibit or throw."""
WITHOUT_STATISTICS = attribute(IFLA_EXT_MASK, struct.pack("=I", RTEXT_FILTER_SKIP_STATS))
PARSED_RULES_MAX = 4_096
"""Routing rules that are cached. The checks of return paths read one for each UDP export, every second."""
TABLE_MAIN, TABLE_LOCAL = 254, 255
RTPROT_KERNEL = 2
"""The protocol of routes that the kernel adds by itself, such as that to the subnet of an address."""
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
    qdisc: str
    """The kind of its root qdisc, such as `noqueue`."""
    peer_netns_id: int | None = None
    """The ID by which this namespace knows that of the other end; None if both ends are in this one."""
    forwards_ipv6: bool = False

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
    table: int = 0
    """The routing table that it selects; 0 for none."""
    source_port: int = 0
    """The first of the source ports that it matches; 0 for any."""


def find(name: str) -> Interface | None:
    """Return an interface by name; None when there is none. Raises: OSError."""
    name_attribute = attribute(IFLA_IFNAME, name.encode() + b"\0")
    return _get(IFINFOMSG.pack(socket.AF_UNSPEC, 0, 0, 0, 0) + name_attribute + WITHOUT_STATISTICS)


def find_created(name: str) -> Interface:
    """Return an interface that was just created. Raises: OSError; ENODEV if it was already deleted."""
    link = find(name)
    if link is None:
        raise OSError(errno.ENODEV, f"{name} was deleted by another program right after it was created")
    return link


def find_by_index(index: int) -> Interface | None:
    """Return an interface by index; None when there is none. Raises: OSError."""
    return _get(IFINFOMSG.pack(socket.AF_UNSPEC, 0, index, 0, 0) + WITHOUT_STATISTICS)


def find_peer(link: Interface) -> Interface | None:
    """Return the other end of a veth pair, in whichever namespace; None when it is gone. Raises: OSError."""
    if link.peer_netns_id is None:
        return find_by_index(link.peer) if link.peer else None
    netns = attribute(IFLA_TARGET_NETNSID, struct.pack("=i", link.peer_netns_id))
    try:
        return _get(IFINFOMSG.pack(socket.AF_UNSPEC, 0, link.peer, 0, 0) + netns + WITHOUT_STATISTICS)
    except OSError as error:
        # The namespace has lost its ID, because it is being destroyed.
        if error.errno == errno.EINVAL:
            return None
        raise


def find_local_peer(link: Interface) -> Interface | None:
    """Return the other end of a veth pair if it is in this thread's namespace, whatever its name. Raises: OSError."""
    peer = find_by_index(link.peer)
    return peer if peer is not None and peer.peer == link.index else None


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
    request = IFADDRMSG.pack(socket.AF_UNSPEC, 0, 0, 0, index)
    bodies = _dump(RTM_GETADDR, request, lambda body: body[0] in IP_FAMILIES, index)
    return tuple(dict.fromkeys(address for address in map(_parse_address, bodies) if index in (0, address.index)))


def peer_addresses(link: Interface) -> tuple[IpAddress, ...]:
    """Return the IP addresses at the other end of a veth pair, which is in another namespace. Raises: OSError."""
    netns = attribute(IFA_TARGET_NETNSID, struct.pack("=i", link.peer_netns_id))
    request = IFADDRMSG.pack(socket.AF_UNSPEC, 0, 0, 0, link.peer) + netns
    return tuple(map(_parse_address, _dump(RTM_GETADDR, request, lambda body: body[0] in IP_FAMILIES, link.peer)))


def global_addresses() -> tuple[IpAddress, ...]:
    """Return the IP addresses of all interfaces that have global scope. Raises: OSError."""
    return tuple(address for address in addresses() if address.scope == SCOPE_UNIVERSE)


def routes(family: int, index: int, protocol: int) -> tuple[Route, ...]:
    """Return the IPv4 or IPv6 routes of all tables that use an interface and have a protocol. Raises: OSError."""
    return _routes(family, lambda _: True, index=index, protocol=protocol)


def default_routes(family: int, index: int) -> tuple[Route, ...]:
    """Return the default routes of all tables that use an interface, or any if `index` is 0. Raises: OSError."""
    return _routes(family, lambda body: body[1] == 0, index=index)


def with_default_route(indices: Sequence[int]) -> tuple[int, ...]:
    """Return those interfaces that have an IPv4 or IPv6 default route in any table. Raises: OSError."""
    filters = indices if len(indices) <= FILTERED_DUMPS_MAX else (0,)
    used = {route.index for family in IP_FAMILIES for index in filters for route in default_routes(family, index)}
    return tuple(index for index in indices if index in used)


def routes_overlapping(subnet: Network) -> tuple[Route, ...]:
    """Return the routes of all tables whose destination overlaps a subnet. Reads all routes. Raises: OSError."""
    wanted, wanted_length, bits = int(subnet.network_address), subnet.prefixlen, subnet.max_prefixlen

    def overlaps(body: bytes) -> bool:
        destination = int.from_bytes(value_of(body[RTMSG.size :], RTA_DST), "big")
        return (destination ^ wanted) >> bits - min(body[1], wanted_length) == 0

    return _routes(socket.AF_INET if subnet.version == 4 else socket.AF_INET6, overlaps)


def route_to(address: str, mark: int = 0) -> tuple[int, str]:
    """Return the egress interface's index and the source address for a destination, like `ip route get`.

    Raises: OSError, also if there is no route.
    """
    body = _look_up(address, mark)
    values = attributes(body[RTMSG.size :])
    return _number(values.get(RTA_OIF)), _ip(body[0], values.get(RTA_PREFSRC))


def next_hop_to(address: str, mark: int) -> tuple[int, str]:
    """Return the egress interface's index and the gateway, if any, for marked packets to a destination.

    Raises: OSError, also if there is no route.
    """
    body = _look_up(address, mark)
    values = attributes(body[RTMSG.size :])
    return _number(values.get(RTA_OIF)), _ip(body[0], values.get(RTA_GATEWAY))


def egress_ifindex(host: str) -> int:
    """Return the index of the egress interface for an address; 0 without a route."""
    try:
        return route_to(host)[0]
    except OSError:
        return 0


def is_local(address: str) -> bool:
    """Return whether packets to an address are delivered to this host. Raises: OSError."""
    try:
        return bool(RTMSG.unpack_from(_look_up(address, 0))[-1] == RTN_LOCAL)
    except OSError as error:
        if error.errno not in NO_ROUTE:
            raise
        return False


def routing_rules(family: int) -> tuple[RoutingRule, ...]:
    """Return the IPv4 or IPv6 policy routing rules. Raises: OSError."""
    # Equal rules may exist, so duplicates are kept.
    dump = client.dump(
        socket.NETLINK_ROUTE, RTM_GETRULE, RTMSG.pack(family, 0, 0, 0, 0), lambda body: body[0] == family
    )
    return tuple(filter(None, map(parse_rule, dump.bodies)))


@functools.lru_cache(PARSED_RULES_MAX)
def parse_rule(body: bytes) -> RoutingRule | None:
    """Return the routing rule that a message describes; None if it is not an IPv4 or IPv6 rule."""
    family, prefix_length, _, _, action = RTMSG.unpack_from(body)
    if family not in IP_FAMILIES:
        return None
    values = attributes(body[RTMSG.size :])
    return RoutingRule(
        priority=_number(values.get(FRA_PRIORITY)),
        destination=_network(family, values.get(FRA_DST), prefix_length),
        input_device=_text(values.get(FRA_IIFNAME)),
        mark=_number(values.get(FRA_FWMARK)),
        action=action,
        table=_number(values.get(FRA_TABLE)),
        source_port=int.from_bytes(values.get(FRA_SPORT_RANGE, b"")[:2], sys.byteorder),
    )


def parse(body: bytes) -> Interface:
    """Return the interface that a message describes."""
    _, _, index, flags, _ = IFINFOMSG.unpack_from(body)
    values = attributes(body[IFINFOMSG.size :])
    info = attributes(values.get(IFLA_LINKINFO, b""))
    state = attributes(info.get(IFLA_INFO_SLAVE_DATA, b"")).get(IFLA_BRPORT_STATE)
    # An array of 32-bit sysctls, of which `forwarding` is the first.
    ipv6_sysctls = value_of(value_of(values.get(IFLA_AF_SPEC, b""), socket.AF_INET6), IFLA_INET6_CONF)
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
        qdisc=_text(values.get(IFLA_QDISC)),
        peer_netns_id=struct.unpack("=i", values[IFLA_LINK_NETNSID])[0] if IFLA_LINK_NETNSID in values else None,
        forwards_ipv6=any(ipv6_sysctls[:4]),
    )


def _look_up(address: str, mark: int) -> bytes:
    """Return the kernel's response to a route lookup. Raises: OSError."""
    target = ipaddress.ip_address(address.partition("%")[0])
    head = RTMSG.pack(socket.AF_INET if target.version == 4 else socket.AF_INET6, target.max_prefixlen, 0, 0, 0)
    selectors = attribute(RTA_DST, target.packed) + attribute(RTA_MARK, struct.pack("=I", mark))
    return client.get(socket.NETLINK_ROUTE, RTM_GETROUTE, head + selectors)


def _get(request: bytes) -> Interface | None:
    try:
        return parse(client.get(socket.NETLINK_ROUTE, RTM_GETLINK, request))
    except OSError as error:
        if error.errno == errno.ENODEV:
            return None
        raise


def _routes(family: int, keep: Callable[[bytes], bool], *, index: int = 0, protocol: int = 0) -> tuple[Route, ...]:
    """Return the routes whose messages pass `keep`. The kernel filters by `index` and `protocol`, unless they are 0."""
    request = RTMSG.pack(family, 0, 0, protocol, 0) + (attribute(RTA_OIF, struct.pack("=I", index)) if index else b"")
    # A kernel without IPv6 responds with the routes of all other families.
    bodies = _dump(RTM_GETROUTE, request, lambda body: body[0] == family and keep(body), index)
    return tuple(dict.fromkeys(route for route in map(_parse_route, bodies) if index in (0, route.index)))


def _dump(message_type: int, request: bytes, keep: Callable[[bytes], bool], index: int) -> tuple[bytes, ...]:
    """Return a dump for one interface, or for all if `index` is 0; empty if that interface does not exist.

    The dump of one interface must be consistent, because the agent changes the interface according to it.
    """
    try:
        dump = client.dump(socket.NETLINK_ROUTE, message_type, request, keep)
    except OSError as error:
        if error.errno == errno.ENODEV:
            return ()
        raise
    if index and not dump.is_consistent:
        raise OSError(errno.EAGAIN, "netlink dump was interrupted by concurrent changes")
    return dump.bodies


def _parse_address(body: bytes) -> IpAddress:
    family, prefix_length, flags, scope, index = IFADDRMSG.unpack_from(body)
    values = attributes(body[IFADDRMSG.size :])
    # On a point-to-point link, IFA_ADDRESS is the peer's address.
    address = _ip(family, values.get(IFA_LOCAL) or values.get(IFA_ADDRESS))
    label = _text(values[IFA_LABEL]) if IFA_LABEL in values else None
    return IpAddress(index, f"{address}/{prefix_length}", scope, _number(values.get(IFA_FLAGS)) or flags, label)


def _parse_route(body: bytes) -> Route:
    family, prefix_length, table, protocol, _ = RTMSG.unpack_from(body)
    values = attributes(body[RTMSG.size :])
    return Route(
        destination=_network(family, values.get(RTA_DST), prefix_length),
        index=_number(values.get(RTA_OIF)),
        table=_number(values.get(RTA_TABLE)) or table,
        gateway=_ip(family, values.get(RTA_GATEWAY)),
        protocol=protocol,
    )


def _network(family: int, address: bytes | None, prefix_length: int) -> Network:
    kind = ipaddress.IPv4Network if family == socket.AF_INET else ipaddress.IPv6Network
    return kind((address or 0, prefix_length), strict=False)


def _ip(family: int, value: bytes | None) -> str:
    return "" if value is None else socket.inet_ntop(family, value)


def _number(value: bytes | None) -> int:
    return 0 if value is None else int(struct.unpack("=I", value)[0])


def _text(value: bytes | None) -> str:
    return "" if value is None else value.rstrip(b"\0").decode(errors="replace")
