"""Creates and changes links, addresses, routes, routing rules, FDB entries and tc filters with pyroute2.

Every function works in the calling thread's network namespace, and raises OSError with the kernel's error code.
`datapath.netlink.interfaces` reads the same objects.
"""

import contextlib
import errno
import ipaddress
import socket
import struct

from pyroute2.netlink import NLM_F_ACK, NLM_F_CREATE, NLM_F_REPLACE, NLM_F_REQUEST
from pyroute2.netlink.rtnl import RTM_NEWNEIGH, RTM_NEWRULE, RTM_SETLINK, rt_proto
from pyroute2.netlink.rtnl.ndmsg import NTF_MASTER, NTF_STICKY, NUD_NOARP, NUD_STALE

from datapath.netlink import client, iproute
from datapath.netlink.interfaces import IFINFOMSG, IFLA_IFALIAS

RTPROT_STATIC: int = rt_proto["static"]
RTPROT_WEAVE = 87
"""The routing protocol number that identifies our routes in containers. It is unassigned in iproute2's `rt_protos`."""
IN6_ADDR_GEN_MODE_NONE = 1
NDMSG, NDA_DST, NDA_LLADDR = struct.Struct("=B3xiH2x"), 1, 2
"""`struct ndmsg` with family, index and state, and its attributes. Source: linux/neighbour.h."""
ALIAS_SIZE_MAX = 254
"""The kernel's limit in bytes, minus the terminating zero that is sent with an alias."""


def add_link(name: str, kind: str, **options: object) -> None:
    """Create a link. `options` are pyroute2's link attributes. Raises FileExistsError if the name is in use."""
    iproute.run(lambda ip: ip.link("add", ifname=name, kind=kind, **options))


def add_veth(
    name: str, peer_name: str, netns: int | None = None, *, mac: str = "", mtu: int, gso_size_max: int = 0
) -> None:
    """Create a veth pair. `netns` (a descriptor), `mac` and `gso_size_max` apply to the peer."""
    optional = {"net_ns_fd": netns, "address": mac or None, "gso_max_size": gso_size_max or None}
    peer = {"ifname": peer_name, "mtu": mtu} | {key: value for key, value in optional.items() if value is not None}
    add_link(name, "veth", mtu=mtu, peer=peer)


def set_link(index: int, **options: object) -> None:
    """Change a link. `options` are pyroute2's link attributes, such as `mtu`, `master`, `ifalias` or `state`."""
    iproute.run(lambda ip: ip.link("set", index=index, **options))


def set_alias(index: int, alias: str) -> None:
    """Replace the alias of a link.

    This bypasses pyroute2, which needs over a millisecond per request: every container's start writes two aliases.
    """
    head = IFINFOMSG.pack(socket.AF_UNSPEC, 0, index, 0, 0)
    # Only an attribute without any byte removes the alias.
    value = f"{alias}\0".encode() if alias else b""
    client.do(socket.NETLINK_ROUTE, RTM_SETLINK, 0, head + client.attribute(IFLA_IFALIAS, value))


def check_alias(alias: str) -> None:
    """Raise OSError if an alias is too long. Call this before creating a link that only its alias identifies."""
    if (size := len(alias.encode())) > ALIAS_SIZE_MAX:
        raise OSError(
            errno.ENAMETOOLONG, f"the interface's alias would have {size} bytes; the limit is {ALIAS_SIZE_MAX}"
        )


def delete_link(index: int) -> None:
    """Delete a link, and its peer if it is a veth. Fails with ENODEV if it does not exist."""
    iproute.run(lambda ip: ip.link("del", index=index))


def disable_ipv6_link_local(index: int) -> None:
    """Stop the kernel from generating a link-local address. Fails with EAFNOSUPPORT without IPv6."""
    inet6 = {"attrs": [("IFLA_INET6_ADDR_GEN_MODE", IN6_ADDR_GEN_MODE_NONE)]}
    set_link(index, af_spec={"attrs": [("AF_INET6", inet6)]})


def set_bridge_port_state(index: int, state: int) -> None:
    """Set the STP state (`BR_STATE_*`) of a bridge port."""
    # pyroute2's `brport` would take `state` for the administrative state of the link.
    port = {"attrs": [("IFLA_BRPORT_STATE", state)]}
    set_link(index, linkinfo={"attrs": [("IFLA_INFO_SLAVE_KIND", "bridge"), ("IFLA_INFO_SLAVE_DATA", port)]})


def set_fdb_entry(index: int, mac: str) -> None:
    """Pin a MAC address to a bridge port. The entry is sticky, so a frame that returns through a loop cannot move
    it."""
    flags = NTF_MASTER | NTF_STICKY
    iproute.run(lambda ip: ip.fdb("replace", ifindex=index, lladdr=mac, state=NUD_NOARP, flags=flags))


def remove_fdb_entry(index: int, mac: str) -> None:
    """Remove the entry of a MAC address from a bridge port, if it is there."""
    with contextlib.suppress(FileNotFoundError):
        iproute.run(lambda ip: ip.fdb("del", ifindex=index, lladdr=mac, state=NUD_NOARP, flags=NTF_MASTER))


def correct_neighbour(index: int, address: str, mac: str) -> None:
    """Replace the MAC address in a link's neighbour entry for an IP address, if there is such an entry."""
    ip = ipaddress.ip_address(address)
    head = NDMSG.pack(socket.AF_INET if ip.version == 4 else socket.AF_INET6, index, NUD_STALE)
    values = client.attribute(NDA_DST, ip.packed) + client.attribute(NDA_LLADDR, bytes.fromhex(mac.replace(":", "")))
    with contextlib.suppress(FileNotFoundError):
        client.do(socket.NETLINK_ROUTE, RTM_NEWNEIGH, NLM_F_REPLACE, head + values)


def add_address(index: int, cidr: str, flags: int = 0, label: str = "") -> None:
    """Add an address; only IPv4 addresses can have a label. Raises FileExistsError if the link already has it."""
    address = ipaddress.ip_interface(cidr)
    has_broadcast = address.version == 4 and address.network.prefixlen < 31
    broadcast = str(address.network.broadcast_address) if has_broadcast else None
    iproute.run(
        lambda ip: ip.addr(
            "add", index=index, address=str(address), broadcast=broadcast, flags=flags, label=label or None
        )
    )


def remove_address(index: int, cidr: str) -> None:
    """Remove an address. Fails with EADDRNOTAVAIL if the link does not have it."""
    iproute.run(lambda ip: ip.addr("del", index=index, address=str(ipaddress.ip_interface(cidr)), flags=0))


def add_route(index: int, destination: str) -> None:
    """Add a static link-scope route. Raises FileExistsError if the destination already has a route."""
    _route("add", index, destination, proto=RTPROT_STATIC, scope="link")


def append_route(index: int, destination: str) -> None:
    """Add a link-scope route after those through other links. Raises FileExistsError if this link already has it."""
    _route("append", index, destination, proto=RTPROT_WEAVE, scope="link")


def add_gateway_route(index: int, destination: str, gateway: str) -> None:
    """Add a route via an on-link gateway. Raises FileExistsError if the destination already has a route."""
    _route("add", index, destination, proto=RTPROT_WEAVE, gateway=gateway, flags=["onlink"])


def replace_gateway_route(index: int, destination: str, gateway: str) -> None:
    """Atomically replace the route to a destination with one via an on-link gateway."""
    _route("replace", index, destination, proto=RTPROT_WEAVE, gateway=gateway, flags=["onlink"])


def replace_default_route(index: int, table: int, gateway: str) -> None:
    """Set the IPv4 default route of a routing table. Without a gateway, the route has link scope."""
    next_hop: dict[str, object] = {"gateway": gateway, "flags": ["onlink"]} if gateway else {"scope": "link"}
    _route("replace", index, "0.0.0.0/0", proto=RTPROT_WEAVE, table=table, **next_hop)


def remove_route(index: int, destination: str) -> None:
    """Remove a route of any scope. Raises ProcessLookupError if there is none."""
    _route("del", index, destination, scope="nowhere")


def _route(command: str, index: int, destination: str, **options: object) -> None:
    iproute.run(lambda ip: ip.route(command, oif=index, dst=str(ipaddress.ip_network(destination)), **options))


def append_rule(family: int, **rule: object) -> None:
    """Add a routing rule after those with the same priority, even if an equal one exists."""
    iproute.run(lambda ip: ip.rule((RTM_NEWRULE, NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE), family=family, **rule))


def remove_rule(family: int, **rule: object) -> None:
    """Remove the first routing rule with these attributes. Raises FileNotFoundError if there is none."""
    iproute.run(lambda ip: ip.rule("del", family=family, **rule))


def add_clsact(index: int) -> None:
    """Add the clsact qdisc, which provides the ingress and egress hooks. Raises FileExistsError if it is there."""
    iproute.run(lambda ip: ip.tc("add", "clsact", index))


def ensure_clsact(index: int) -> None:
    """Add the clsact qdisc unless it is there. An interface needs it before `replace_bpf_filter`."""
    with contextlib.suppress(FileExistsError):
        add_clsact(index)


def replace_bpf_filter(index: int, parent: int, handle: int, priority: int, name: str, prog_fd: int) -> None:
    """Attach a direct-action eBPF filter to a clsact hook, atomically replacing the one with the same handle."""
    options = {"parent": parent, "prio": priority, "fd": prog_fd, "name": name, "direct_action": True}
    iproute.run(lambda ip: ip.tc("replace-filter", "bpf", index, handle, **options))


def remove_bpf_filter(index: int, parent: int, handle: int, priority: int) -> None:
    """Detach an eBPF filter from a clsact hook, if it is attached."""
    try:
        iproute.run(lambda ip: ip.tc("del-filter", "bpf", index, handle, parent=parent, prio=priority))
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.EINVAL):
            raise
