"""Takes over the veth pairs of running pods from Weave Net on a Kubernetes node.

The functions find the veth pairs that Weave Net has created, rename and label them so that the agent recognises them as
its own, and remove Weave Net's leftover devices and IP sets. `hold` and `release` block a pod's traffic during the
interval in which neither Weave Net nor weavenet enforces network policy.

Every function is idempotent, and ignores pods that have exited. On a Docker host, `weave import` prepares the
interfaces with the `ip` command; this module uses netlink, because the agent's image has no `ip`.
"""

import contextlib
import errno
import os
import socket
import struct
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from pyroute2.netlink import NETLINK_NETFILTER
from pyroute2.netlink.nfnetlink import NFNL_SUBSYS_IPSET, ipset

from core.kernel.aliases_and_labels import alias_of, label_of
from core.kernel.gso_size import GSO_SIZE_MAX
from core.kernel.ifnames_and_macs import host_ifname
from core.membership.migration import OldInterface
from datapath.bpf import syscall, tc_filters
from datapath.devices import ipv6
from datapath.devices.bridge_and_vxlan import delete, find_bridge
from datapath.devices.container_interfaces import set_ipv4_sysctl
from datapath.firewall.nftables_cache import NFT_HEADER_SIZE
from datapath.netlink import changes, client, iproute
from datapath.netlink.interfaces import (
    SCOPE_UNIVERSE,
    TABLE_MAIN,
    Interface,
    addresses,
    default_routes,
    find,
    interfaces,
)
from datapath.netns import run_in

ROUTER_PORT = "vethwe-bridge"
NAMED_NAMESPACES = Path("/var/run/netns")
"""As containerd and CRI-O spell it; CNI's CHECK compares the path."""
HOOKS = (tc_filters.INGRESS, tc_filters.EGRESS)
HOLD_HANDLE = 0x77
ARP = socket.htons(0x0806)
DROP_ALL_BUT_ARP = b"".join(
    struct.pack("<BBhi", *instruction)
    for instruction in (
        (0x61, 0x12, 16, 0),  # r2 = skb->protocol
        (0xB7, 0, 0, -1),  # r0 = TC_ACT_UNSPEC
        (0x15, 2, 1, ARP),  # if r2 == ARP: skip one
        (0xB7, 0, 0, 4),  # r0 = TC_ACT_STOLEN
        (0x95, 0, 0, 0),  # exit
    )
)
"""With TC_ACT_SHOT the pod's TCP would see a local failure instead of a loss, and give up after 7.5 s."""
IPSET_PROTOCOL, IPSET_NAMES_ONLY, IPSET_ATTR_SETNAME = 6, 2, 2
IPSET_PREFIXES = ("weave-", "weaver-no-masq-local")


def has_router_port() -> bool:
    """Return whether Weave Net has run on this host since it booted. Raises: OSError."""
    return find(ROUTER_PORT) is not None


def bridge_mtu(bridge: str) -> int:
    """Return the MTU of the bridge. Raises: OSError."""
    return find_bridge(bridge).mtu


def find_interfaces(bridge: str) -> list[OldInterface]:
    """Return the veth pairs that connect other network namespaces to the bridge. Raises: OSError."""
    ports = {port.index: port for port in interfaces(master=find_bridge(bridge).index) if port.name != ROUTER_PORT}
    old_interfaces = list[OldInterface]()
    for netns in _namespaces():
        if not ports:
            break
        with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):
            for inner, cidrs in run_in(netns, _veth_ends):
                if inner.peer in ports and ports[inner.peer].peer == inner.index:
                    is_filtered = tc_filters.has_filters(ports.pop(inner.peer).index)
                    old_interfaces.append(OldInterface(inner.peer, netns, inner.name, inner.mac, cidrs, is_filtered))
    return old_interfaces


def exists(interface: OldInterface) -> bool:
    """Return whether an interface is still there. Raises: OSError."""
    return _in_pod(interface, lambda _: None)


def mark(interface: OldInterface, container: str) -> None:
    """Give an interface the name, alias and routes by which the agent recognises it. Raises: OSError."""
    if not _in_pod(interface, _mark_inner_end):
        return
    rename = partial(changes.set_link, interface.port, ifname=host_ifname(container, interface.ifname))
    try:
        rename()
    except OSError as error:
        if error.errno != errno.EBUSY:
            raise
        # Before Linux 6.2, an interface that is up cannot be renamed.
        changes.set_link(interface.port, state="down")
        rename()
    changes.set_link(interface.port, state="up", ifalias=alias_of(container, interface.ifname, interface.netns))


def mark_exposed(bridge: str) -> None:
    """Give the bridge's addresses our label. A /32 copy keeps each one alive meanwhile. Raises: OSError."""
    index, label = find_bridge(bridge).index, label_of(bridge)
    # The agent does not read the addresses of a bridge that accepts router advertisements.
    ipv6.refuse_router_advertisements(bridge)
    set_ipv4_sysctl(bridge, "promote_secondaries", "1")
    present = [address for address in addresses(index) if address.label is not None]
    for address in present:
        if address.label != label and not address.cidr.endswith("/32"):
            copy = f"{address.cidr.partition('/')[0]}/32"
            with contextlib.suppress(FileExistsError):
                changes.add_address(index, copy)
            changes.remove_address(index, address.cidr)
            changes.add_address(index, address.cidr, label=label)
            changes.remove_address(index, copy)


def hold(interface: OldInterface) -> None:
    """Drop all traffic of a pod except ARP. Raises: OSError.

    The tc filters are on the pod's end of the veth pair, which no eBPF redirect bypasses, and they outlive the agent.
    """
    program = syscall.prog_load(DROP_ALL_BUT_ARP, "hold")

    def attach(link: Interface) -> None:
        changes.ensure_clsact(link.index)
        for hook in HOOKS:
            changes.replace_bpf_filter(link.index, hook, HOLD_HANDLE, tc_filters.PRIORITY, "weave-migration", program)

    try:
        _in_pod(interface, attach)
    finally:
        os.close(program)


def release(interface: OldInterface) -> None:
    """Undo `hold`. Raises: OSError."""

    def detach(link: Interface) -> None:
        for hook in HOOKS:
            changes.remove_bpf_filter(link.index, hook, HOLD_HANDLE, tc_filters.PRIORITY)

    _in_pod(interface, detach)


def remove_router_devices(port: int) -> None:
    """Remove the two devices of a stopped router that are in an agent's way. Raises: OSError."""
    for link in filter(None, map(find, (f"vxlan-{port + 1}", ROUTER_PORT))):
        delete(link.index)


def remove_ipsets() -> None:
    """Remove Weave Net's IP sets, which no rule may use any more. Raises: OSError."""

    def request(name: str, value: object) -> iproute.Message:
        attributes = [("IPSET_ATTR_PROTOCOL", IPSET_PROTOCOL), (name, value)]
        return iproute.message(ipset.ipset_msg, attributes, nfgen_family=socket.AF_INET)

    subsystem = NFNL_SUBSYS_IPSET << 8
    try:
        listing = request("IPSET_ATTR_FLAGS", IPSET_NAMES_ONLY)
        sets = client.dump(NETLINK_NETFILTER, subsystem | ipset.IPSET_CMD_LIST, iproute.encode(listing)).bodies
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        # This kernel has no IP sets.
        return
    names = dict.fromkeys(client.text_of(body[NFT_HEADER_SIZE:], IPSET_ATTR_SETNAME) for body in sets)
    # Sets contain each other, so all are flushed first.
    for command in (ipset.IPSET_CMD_FLUSH, ipset.IPSET_CMD_DESTROY):
        for name in (name for name in names if name.startswith(IPSET_PREFIXES)):
            iproute.execute(subsystem | command, request("IPSET_ATTR_SETNAME", name), NETLINK_NETFILTER)


def _namespaces() -> Iterator[str]:
    """Yield a path of each other network namespace: its name if it has one, else that of its first process."""
    pids = sorted(int(name) for name in os.listdir("/proc") if name.isdigit())
    seen = {os.stat("/proc/self/ns/net").st_ino}
    for path in (*map(str, sorted(NAMED_NAMESPACES.glob("*"))), *(f"/proc/{pid}/ns/net" for pid in pids)):
        try:
            inode = os.stat(path).st_ino
        except OSError:
            continue
        if inode not in seen:
            seen.add(inode)
            yield path


def _veth_ends() -> list[tuple[Interface, tuple[str, ...]]]:
    return [
        (link, tuple(address.cidr for address in addresses(link.index) if address.scope == SCOPE_UNIVERSE))
        for link in interfaces(kind="veth")
    ]


def _mark_inner_end(link: Interface) -> None:
    changes.set_link(link.index, gso_max_size=GSO_SIZE_MAX)
    for route in default_routes(socket.AF_INET, link.index):
        if route.gateway and route.table == TABLE_MAIN:
            changes.replace_gateway_route(link.index, str(route.destination), route.gateway)


def _in_pod(interface: OldInterface, action: Callable[[Interface], None]) -> bool:
    """Apply an action to the inner end, in its namespace; return False if it is gone. Raises: OSError."""

    def act() -> bool:
        link = find(interface.ifname)
        if link is None or (link.peer, link.mac) != (interface.port, interface.mac):
            return False
        action(link)
        return True

    try:
        return run_in(interface.netns, act)
    except FileNotFoundError, ProcessLookupError:
        return False
