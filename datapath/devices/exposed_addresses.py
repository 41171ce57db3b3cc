"""The exposed addresses of this host: addresses in the containers' network that the bridge has.

The driver calls `ensure` and `remove` for `weave expose` and `weave hide`, and `observe` to read them back.

Only our own addresses are reported. IPv4 addresses of ours have a label. IPv6 addresses have no labels, so ours are
recognised by the flag that skips duplicate address detection, which people do not set by hand. Addresses that people
have added themselves stay.
"""

from __future__ import annotations

import contextlib
import errno
import ipaddress
from collections.abc import Iterator

from core.kernel.nat_objects import BridgeAddress
from datapath.devices import ipv6
from datapath.devices.container_interfaces import set_ipv4_sysctl
from datapath.devices.gratuitous_arp import announce
from datapath.devices.host_devices import find_bridge
from datapath.devices.interfaces import SCOPE_UNIVERSE, Interface, IpAddress, addresses, find
from datapath.netlink import changes

LABEL_SIZE_MAX = 15
"""Limit of Linux, in bytes."""


def label_of(bridge: str) -> str:
    """Return the label of our addresses. The kernel demands that it begins with the device's name."""
    return f"{bridge}:expose"[:LABEL_SIZE_MAX]


def observe(bridge: Interface) -> Iterator[BridgeAddress]:
    """Yield our addresses on a bridge. Raises: OSError."""
    for item in addresses(bridge.index):
        if _is_ours(item, bridge.name):
            yield BridgeAddress(bridge.name, item.cidr)


def ensure(wanted: BridgeAddress) -> None:
    """Add an address to the bridge, and announce it. Raises: OSError."""
    link = find_bridge(wanted.bridge)
    if not link.is_up:
        raise OSError(errno.ENETDOWN, f"bridge {wanted.bridge} is down")
    # Without this, the kernel removes all addresses of a subnet together with the first one.
    set_ipv4_sysctl(wanted.bridge, "promote_secondaries", "1")
    for item in addresses(link.index):
        if item.cidr == wanted.cidr and not _is_ours(item, wanted.bridge):
            # Somebody has added this address by hand. Replace it by ours, so that `weave hide` can remove it.
            changes.remove_address(link.index, wanted.cidr)
    flags, label = 0, label_of(wanted.bridge)
    if ipaddress.ip_interface(wanted.cidr).version == 6:
        ipv6.enable(wanted.bridge)
        flags, label = ipv6.NO_DAD, ""
    with contextlib.suppress(FileExistsError):
        changes.add_address(link.index, wanted.cidr, flags, label)
    announce(wanted.bridge, link.mac, (wanted.cidr,))


def remove(item: BridgeAddress) -> bool:
    """Remove an address from the bridge; say whether it was there. Raises: OSError."""
    link = find(item.bridge)
    if link is None:
        return False
    try:
        changes.remove_address(link.index, item.cidr)
    except OSError as error:
        if error.errno != errno.EADDRNOTAVAIL:
            raise
        return False
    return True


def _is_ours(item: IpAddress, bridge: str) -> bool:
    """Say whether we have added an address."""
    if item.scope != SCOPE_UNIVERSE:
        return False
    return bool(item.flags & ipv6.NO_DAD) if item.label is None else item.label == label_of(bridge)
