"""Watches netlink notifications to detect when weavenet's devices, addresses or rules are changed or deleted.

The agent repairs its kernel configuration by reading it and comparing it with the desired state. `Monitor` tells the
agent when to do that, and which part to read: one container's interface, the host-wide objects, or everything. It
subscribes to rtnetlink, nftables and XFRM notifications, and filters out those that do not affect weavenet.

The legacy iptables backend sends no notifications, so it is polled instead (`iptables_accept.legacy_fingerprint`).
"""

import contextlib
import select
import socket
import struct
import sys
from collections.abc import Callable
from functools import reduce
from operator import or_

from pyroute2.netlink import NETLINK_NETFILTER, NETLINK_XFRM, rtnl
from pyroute2.netlink.rtnl.ifinfmsg import IFF_LOWER_UP, IFF_MULTICAST, IFF_UP

from core.defaults import BRIDGE, DNS_SERVER_DEVICE, VXLAN_PORT
from core.kernel.ifnames_and_macs import HOST_IFNAME_PREFIX
from core.kernel.scope import EVERYTHING, HOST_SCOPE, NOTHING, Part
from datapath.bpf.tc_filters import TCMSG
from datapath.covered_namespaces import CoveredNamespaces
from datapath.devices import tap
from datapath.firewall import agent_ports, egress_policy, forwarding
from datapath.firewall.iptables_accept import CHAIN
from datapath.firewall.nat import TABLE as NAT_TABLE
from datapath.firewall.nftables_cache import (
    FOREIGN_TABLE,
    NFT_CHAIN_NAME,
    NFT_CHAIN_OF_RULE,
    NFT_GROUPS,
    NFT_HEADER_SIZE,
)
from datapath.firewall.nftables_netlink import NFT_TABLE
from datapath.firewall.overlay_firewall import TABLE as OVERLAY_FIREWALL_TABLE
from datapath.firewall.services import TABLE as SERVICES_TABLE
from datapath.netlink import interfaces
from datapath.netlink.client import READS_MAX, RECEIVE_SIZE, messages, subscribe, text_of, value_of
from datapath.netlink.interfaces import IFINFOMSG, IFLA_IFNAME, Interface

GROUPS = sum(
    1 << group - 1
    for group in (
        *(rtnl.RTNLGRP_LINK, rtnl.RTNLGRP_IPV4_IFADDR, rtnl.RTNLGRP_IPV6_IFADDR, rtnl.RTNLGRP_TC),
        *(rtnl.RTNLGRP_IPV4_RULE, rtnl.RTNLGRP_IPV6_RULE, rtnl.RTNLGRP_IPV4_NETCONF, rtnl.RTNLGRP_IPV6_NETCONF),
    )
)
TC_CHANGES = (rtnl.RTM_NEWTFILTER, rtnl.RTM_DELTFILTER, rtnl.RTM_DELQDISC)
NETCONFMSG_SIZE = 4
NETCONFA_IFINDEX, NETCONFA_FORWARDING, NETCONFA_RP_FILTER = 1, 2, 3
ALL_INTERFACES, DISABLED = b"\xff\xff\xff\xff", bytes(4)
"""Values of these attributes. Source: linux/netconf.h."""
LOOPBACK_INDEX = 1
OUR_PREFIX = HOST_IFNAME_PREFIX
OUR_TABLES = (
    OVERLAY_FIREWALL_TABLE,
    NAT_TABLE,
    SERVICES_TABLE,
    egress_policy.TABLE,
    agent_ports.TABLE,
    forwarding.TABLE,
)

XFRM_GROUPS = 1 << 2 | 1 << 3
"""XFRMNLGRP_SA and XFRMNLGRP_POLICY. XFRMNLGRP_ACQUIRE is omitted, because the kernel expects its subscribers to
negotiate keys."""
XFRM_CHANGES = (0x11, 0x13, 0x14, 0x1C, 0x1D)
"""DELSA, NEWPOLICY, DELPOLICY, FLUSHSA and FLUSHPOLICY. Those of other IPsec software only cause a needless dump."""
NFT_CHANGES = tuple(10 << 8 | number for number in (0, 2, 3, 5, 6, 8, 11, 14))
"""A new or deleted table, chain or rule, or a deleted set or element. Source: linux/netfilter/nf_tables.h."""
NFT_NEW_CHAIN = 10 << 8 | 3
"""A new chain, or a new policy of an existing one."""
NFT_DELETED_RULE = 10 << 8 | 8

LinkProperties = tuple[str, str, str, str, int, int, int]
"""The properties of an interface that matter to us."""


class Monitor:
    """A subscription to changes in this network namespace.

    The agent polls `fileno`, and then calls `read`. These changes count:

    - One of our links, or a bridge with a default name of Docker or Podman, has changed. The kernel also reports link
      changes that are irrelevant to us, so each link is compared with its last known state.
    - A container whose policies cover all its interfaces has got another veth pair.
    - Any interface has got or lost an IPv4 address.
    - Our bridge has got or lost any address, or the overlay port has got one.
    - Our bridge has got a tc filter, or has lost one or a qdisc. Its programs may no longer block IPv6.
    - IP forwarding was enabled or disabled on the host, or `rp_filter` was disabled on the host or our bridge.
    - One of `OUR_TABLES` has changed, other than by a new element, or our routing rule was deleted.
    - The FORWARD chain of iptables-nft has a new policy, or has lost a rule.
    - An IPsec policy or SA was deleted.
    - An IPsec policy was added. The new policy may require encryption of packets that bypass the IP stack
      (`datapath.bpf.vxlan_bypass`).

    Our own changes also cause notifications. The notifications for a container's veth pair are therefore ignored until
    the pair is fully configured for the first time.
    """

    def __init__(
        self, bridge: str = BRIDGE, port: int = VXLAN_PORT, *, is_covered: Callable[[int], bool] = lambda _: False
    ) -> None:
        """Subscribe. `port` is the UDP port of the overlay; `is_covered` is the driver's method. Raises: OSError."""
        self._covered = CoveredNamespaces(is_covered)
        self._bridge, self._port = bridge, f"vxlan-{port}"
        self._names = (self._bridge, self._port, tap.NAME, DNS_SERVER_DEVICE)
        self._sockets = [subscribe(socket.NETLINK_ROUTE, GROUPS)]
        for family, groups in ((NETLINK_NETFILTER, NFT_GROUPS), (NETLINK_XFRM, XFRM_GROUPS)):
            try:
                self._sockets.append(subscribe(family, groups))
            except OSError:
                # A kernel without nftables or IPsec has no such objects.
                continue
        self._known_links: dict[int, LinkProperties] = {}
        """Last properties of each of our devices, by index. Containers' interfaces are added once they are complete."""
        self._read_all()
        self._epoll = select.epoll()
        for sock in self._sockets:
            self._epoll.register(sock.fileno(), select.EPOLLIN)

    def fileno(self) -> int:
        """Return a descriptor that is readable when there are notifications."""
        return self._epoll.fileno()

    def close(self) -> None:
        """Unsubscribe."""
        self._epoll.close()
        for sock in self._sockets:
            sock.close()

    def read(self) -> Part:
        """Read the notifications that have arrived; return the part in which our objects have changed, or may have."""
        return reduce(or_, [self._read(sock) for sock in self._sockets], NOTHING)

    def _read(self, sock: socket.socket) -> Part:
        changed = NOTHING
        for _ in range(READS_MAX):
            try:
                data = sock.recv(RECEIVE_SIZE)
                changed = reduce(or_, (self._part_of(sock.proto, *message) for message in messages(data)), changed)
            except BlockingIOError:
                break
            except OSError, struct.error, ValueError, LookupError:
                # Notifications were lost, or one is malformed.
                self._read_all()
                return EVERYTHING
        return changed

    def _part_of(self, family: int, kind: int, body: bytes) -> Part:
        """Return the part that has changed according to a notification."""
        if family == socket.NETLINK_ROUTE and kind in (rtnl.RTM_NEWLINK, rtnl.RTM_DELLINK):
            return self._part_of_link(kind, body) | self._part_of_pair(kind, body)
        if family == NETLINK_XFRM:
            is_ours = kind in XFRM_CHANGES
        elif family == NETLINK_NETFILTER:
            is_ours = _is_ours_in_nftables(kind, body[NFT_HEADER_SIZE:])
        elif kind == rtnl.RTM_DELADDR:
            # The source address for packets to neighbours may have changed.
            is_ours = body[0] == socket.AF_INET or _name_of(_index_of_address(body)) == self._bridge
        elif kind == rtnl.RTM_NEWADDR:
            # The address may lie in an overlay subnet, or make a new bridge a router.
            is_ours = body[0] == socket.AF_INET or _name_of(_index_of_address(body)) in (self._bridge, self._port)
        elif kind in TC_CHANGES:
            # The filters of a shared block have the index -1.
            index = TCMSG.unpack_from(body)[1]
            is_ours = index > 0 and _name_of(index) == self._bridge
        elif kind == rtnl.RTM_DELRULE:
            is_ours = egress_policy.is_our_routing_rule(interfaces.parse_rule(body))
        else:
            is_ours = kind == rtnl.RTM_NEWNETCONF and self._changes_our_setting(body[NETCONFMSG_SIZE:])
        return HOST_SCOPE if is_ours else NOTHING

    def _changes_our_setting(self, settings: bytes) -> bool:
        """Return whether the attributes of a notification about sysctls concern one that we depend on."""
        index = value_of(settings, NETCONFA_IFINDEX)
        lacks_rp_filter = value_of(settings, NETCONFA_RP_FILTER) == DISABLED
        is_about_forwarding = bool(value_of(settings, NETCONFA_FORWARDING))
        if index == ALL_INTERFACES:
            return lacks_rp_filter or is_about_forwarding
        if int.from_bytes(index, sys.byteorder) == LOOPBACK_INDEX:
            # `datapath.firewall.forwarding` says why this stands for the switch of IPv6.
            return is_about_forwarding
        return lacks_rp_filter and _name_of(int.from_bytes(index, sys.byteorder)) == self._bridge

    def _read_all(self) -> None:
        """Record the state of all our links. Otherwise only the next full dump would detect their changes."""
        with contextlib.suppress(OSError):
            links = interfaces.interfaces()
            ours = (link for link in links if link.name in self._names or link.name.startswith(OUR_PREFIX))
            self._known_links = {link.index: _properties(link) for link in ours}
            self._covered.set_links(links)

    def _part_of_pair(self, kind: int, body: bytes) -> Part:
        """Return the covered interfaces whose container has got the veth pair of a notification."""
        if body[0] == socket.AF_BRIDGE:
            return NOTHING
        if kind == rtnl.RTM_DELLINK:
            self._covered.link_deleted(body)
            return NOTHING
        return self._covered.link_changed(body)

    def _part_of_link(self, kind: int, body: bytes) -> Part:
        """Return the part that has changed according to a notification about an interface."""
        name = text_of(body[IFINFOMSG.size :], IFLA_IFNAME)
        if name in self._names:
            # All interfaces depend on the bridge. Nothing depends on the other devices.
            part = EVERYTHING if name == self._bridge else HOST_SCOPE
        elif name.startswith(OUR_PREFIX):
            part = Part((name,))
        elif agent_ports.RUNTIME_BRIDGE.fullmatch(name):
            part = HOST_SCOPE
        else:
            return NOTHING
        _, _, index, flags, _ = IFINFOMSG.unpack_from(body)
        is_new = kind == rtnl.RTM_NEWLINK and name.startswith(OUR_PREFIX) and index not in self._known_links
        if is_new and not flags & IFF_LOWER_UP:
            # Configuring a veth pair causes ten notifications; only the last one is worth parsing.
            return NOTHING
        link = interfaces.parse(body)
        if kind == rtnl.RTM_DELLINK:
            if body[0] != socket.AF_BRIDGE:
                self._known_links.pop(link.index, None)
            # With the family AF_BRIDGE, the interface still exists, but has left its bridge.
            return part
        if body[0] == socket.AF_BRIDGE:
            return NOTHING
        before, now = self._known_links.get(link.index), _properties(link)
        if before is None and name.startswith(OUR_PREFIX):
            if link.is_up and link.master and link.flags & IFF_LOWER_UP:
                self._known_links[link.index] = now
            return NOTHING
        self._known_links[link.index] = now
        return part if now != before else NOTHING


def _index_of_address(body: bytes) -> int:
    index: int = interfaces.IFADDRMSG.unpack_from(body)[-1]
    return index


def _name_of(index: int) -> str:
    try:
        return socket.if_indextoname(index)
    except OSError:
        # The interface is gone with all its addresses; there is a notification about the link as well.
        return ""


def _properties(link: Interface) -> LinkProperties:
    flags = link.flags & (IFF_UP | IFF_LOWER_UP | IFF_MULTICAST)
    return (link.name, link.kind, link.alias, link.mac, link.mtu, link.master, flags)


def _is_ours_in_nftables(kind: int, body: bytes) -> bool:
    """Return whether one of our tables has changed, or iptables' chain FORWARD may drop more than before."""
    table = text_of(body, NFT_TABLE)
    if table != FOREIGN_TABLE:
        return kind in NFT_CHANGES and table in OUR_TABLES
    attribute = {NFT_NEW_CHAIN: NFT_CHAIN_NAME, NFT_DELETED_RULE: NFT_CHAIN_OF_RULE}.get(kind)
    return attribute is not None and text_of(body, attribute) == CHAIN
