"""Reads and watches this host's IP addresses for the agent's DNS server, which listens on some of them."""

import ipaddress
import socket

from pyroute2.netlink.rtnl import RTMGRP_IPV4_IFADDR, RTMGRP_IPV6_IFADDR

from datapath.netlink import client, interfaces

IFNAME_SIZE_MAX = 15


def read(ifname: str | None) -> tuple[str, ...]:
    """Return the addresses of one interface, or of all for None, except IPv6 link-local ones. Raises: OSError."""
    if ifname is None:
        index = 0
    elif ifname and len(ifname.encode()) <= IFNAME_SIZE_MAX and (link := interfaces.find(ifname)):
        index = link.index
    else:
        return ()
    addresses = (ipaddress.ip_interface(address.cidr).ip for address in interfaces.addresses(index))
    return tuple(str(address) for address in addresses if address.version == 4 or not address.is_link_local)


def subscribe() -> socket.socket:
    """Return a non-blocking socket that becomes readable whenever an address is added or removed. Raises: OSError."""
    return client.subscribe(socket.NETLINK_ROUTE, RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR)
