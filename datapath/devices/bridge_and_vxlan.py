"""Creates, reads and removes the bridge `weave` and the VXLAN device attached to it (the overlay port).

`datapath.driver` calls `observe_…` to read a device, `ensure_…` to create or repair it, and `remove` to delete it.
Other modules share the helpers for finding and deleting links.
"""

import errno
from collections.abc import Callable

from core.kernel.objects import Bridge, VxlanPort
from datapath.bpf import tc_filters
from datapath.bpf.attach import attach_program
from datapath.bpf.programs import Programs
from datapath.devices import bridge_hooks, ipv6
from datapath.firewall import icmp_redirects
from datapath.kernel_errors import ObjectConflict
from datapath.netlink import changes
from datapath.netlink.interfaces import Interface, find, find_by_index, find_created

IFLA_VXLAN_PORT, IFLA_VXLAN_COLLECT_METADATA, IFLA_BR_MCAST_SNOOPING = 15, 25, 23
"""Keys of `Interface.settings`. Source: linux/if_link.h."""


def find_bridge(name: str) -> Interface:
    """Return our bridge. Raises: OSError; ENODEV when there is none."""
    link = find(name)
    if link is None or link.kind != "bridge":
        raise OSError(errno.ENODEV, f"bridge {name} does not exist")
    return link


def observe_bridge(link: Interface | None) -> Bridge | None:
    """Return the state of our bridge; None while it is down or accepts router advertisements."""
    if link is None or not is_bridge(link) or not link.is_up or ipv6.accepts_router_advertisements(link.name):
        return None
    return Bridge(link.name, link.mac, link.mtu)


def ensure_bridge(wanted: Bridge, programs: Programs, restrict: Callable[[], None]) -> None:
    """Create or repair the bridge. `restrict` is called before it comes up. Raises: ObjectConflict, OSError."""
    link = find(wanted.name)
    if link is not None and not is_bridge(link):
        raise ObjectConflict(f"{wanted.name} is a {link.kind or 'physical'} device, not a bridge")
    if link is None:
        changes.add_link(wanted.name, "bridge", br_mcast_snooping=0, br_stp_state=0, br_forward_delay=0)
        # The NAT rules, which need this, are created before the bridge.
        icmp_redirects.disable(wanted.name)
        link = find_created(wanted.name)
    index = link.index
    if link.number(IFLA_BR_MCAST_SNOOPING):
        # With snooping, the bridge would not send multicast to the overlay for members on other hosts.
        changes.set_link(index, kind="bridge", br_mcast_snooping=0)
    programs.set_bridge(index, wanted.mac)
    if link.mac != wanted.mac:
        changes.set_link(index, address=wanted.mac)
    if link.mtu != wanted.mtu:
        changes.set_link(index, mtu=wanted.mtu)
    ipv6.refuse_router_advertisements(wanted.name)
    if not link.is_up:
        # Without the programs, `restrict` would have to disable IPv6.
        bridge_hooks.ensure(link, programs)
    restrict()
    if not link.is_up:
        ipv6.skip_duplicate_address_detection(wanted.name)
        changes.set_link(index, state="up")


def observe_port(link: Interface | None, programs: Programs) -> VxlanPort | None:
    """Return the overlay port's state; None while it is down or has IPv6, or if a program is missing or has the wrong
    bridge."""
    if link is None or not is_overlay(link) or not link.is_up or ipv6.is_enabled(link.name):
        return None
    index = link.index
    for parent, name in ((tc_filters.EGRESS, "vxlan_out"), (tc_filters.INGRESS, "vxlan_in")):
        if not tc_filters.runs(index, parent, name, programs.fds[name]):
            return None
    if link.master and programs.bridge() != link.master:
        return None
    master = find_by_index(link.master) if link.master else None
    if master is not None and not bridge_hooks.is_intact(master, programs):
        return None
    return VxlanPort(link.name, vxlan_port(link), link.mtu, "" if master is None else master.name)


def ensure_port(wanted: VxlanPort, programs: Programs, restrict: Callable[[], None]) -> None:
    """Create or repair the overlay port. Its programs are attached before it comes up.

    `restrict` is called once the bridge has its programs.

    Raises: ObjectConflict, OSError.
    """
    link = find(wanted.name)
    if link is not None and (not is_overlay(link) or vxlan_port(link) != wanted.port):
        raise ObjectConflict(f"{wanted.name} exists and is not weave's VXLAN device")
    bridge = find_bridge(wanted.bridge)
    if link is None:
        create_overlay(wanted.name, wanted.port)
        link = find_created(wanted.name)
    index = link.index
    if link.mtu != wanted.mtu:
        changes.set_link(index, mtu=wanted.mtu)
    # With a link-local address, programs such as Avahi would send to the whole overlay through this port.
    ipv6.disable(wanted.name)
    programs.set_port(index)
    programs.set_bridge(bridge.index, bridge.mac)
    attach_program(index, tc_filters.EGRESS, "vxlan_out", programs.fds["vxlan_out"])
    attach_program(index, tc_filters.INGRESS, "vxlan_in", programs.fds["vxlan_in"])
    if link.master != bridge.index:
        changes.set_link(index, master=bridge.index)
    if not link.is_up:
        changes.set_link(index, state="up")
    bridge_hooks.ensure(bridge, programs)
    restrict()


def create_overlay(name: str, port: int) -> None:
    """Create a VXLAN device that takes the remote address from each packet's metadata. Raises: OSError."""
    changes.add_link(name, "vxlan", vxlan_collect_metadata=1, vxlan_port=port, vxlan_learning=0)


def remove(name: str, is_ours: Callable[[Interface], bool]) -> bool:
    """Delete one of our devices; return whether it existed. Raises: ObjectConflict, OSError."""
    link = find(name)
    if link is None:
        return False
    if not is_ours(link):
        raise ObjectConflict(f"{name} exists but was not created by weave")
    delete(link.index)
    return True


def delete(index: int) -> None:
    """Delete an interface. It may be gone already, for example together with its container. Raises: OSError."""
    try:
        changes.delete_link(index)
    except OSError as error:
        if error.errno != errno.ENODEV:
            raise


def is_bridge(link: Interface) -> bool:
    """Return whether a link is a bridge."""
    return link.kind == "bridge"


def is_overlay(link: Interface) -> bool:
    """Return whether a link is a VXLAN device such as ours, which takes the remote address from each packet's
    metadata."""
    return link.kind == "vxlan" and bool(link.number(IFLA_VXLAN_COLLECT_METADATA))


def vxlan_port(link: Interface) -> int:
    """Return the UDP port of a VXLAN device."""
    return int.from_bytes(link.settings.get(IFLA_VXLAN_PORT, b""), "big")
