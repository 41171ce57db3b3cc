"""Repeats the announcement of a local interface's addresses from the bridge, as `core.attach.gratuitous_arp` requests.

The interface may have changed since it was attached, so it is read first. A MAC address that it no longer has would
direct the neighbours away from it. An advertisement without the router flag would make them forget the routes and path
MTUs through it (RFC 4861 §7.2.5).
"""

import socket
import struct

from datapath.devices.bridge_and_vxlan import find_bridge
from datapath.devices.gratuitous_arp import announce
from datapath.netlink import client, interfaces
from datapath.netlink.interfaces import Interface

RTM_GETNEIGH, NDA_LLADDR, NDA_MASTER = 30, 2, 9
NDMSG = struct.Struct("=B3xi4x")
"""`struct ndmsg`: family, index. Source: linux/neighbour.h."""


def repeat(bridge_name: str, mac: str, addresses: tuple[str, ...]) -> None:
    """Announce the addresses of a container or the bridge, unless it has another MAC address now. Raises: OSError."""
    bridge = find_bridge(bridge_name)
    if mac == bridge.mac:
        announce(bridge_name, mac, addresses, is_router=bridge.forwards_ipv6)
        return
    port = _port_with(bridge, mac)
    if port is None or port.kind != "veth":
        announce(bridge_name, mac, addresses)
    elif (inner := interfaces.find_peer(port)) is not None and inner.mac == mac:
        announce(bridge_name, mac, addresses, is_router=inner.forwards_ipv6)


def _port_with(bridge: Interface, mac: str) -> Interface | None:
    """Return the bridge port to which a MAC address is pinned."""
    master = client.attribute(NDA_MASTER, struct.pack("=I", bridge.index))
    address = client.attribute(NDA_LLADDR, bytes.fromhex(mac.replace(":", "")))
    try:
        entry = client.get(socket.NETLINK_ROUTE, RTM_GETNEIGH, NDMSG.pack(socket.AF_BRIDGE, 0) + master + address)
    except FileNotFoundError:
        return None
    return interfaces.find_by_index(NDMSG.unpack_from(entry)[1])
