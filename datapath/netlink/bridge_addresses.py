"""Tells the addresses that weavenet has added to its bridge from those of an administrator.

weavenet marks its IPv4 addresses with an address label. IPv6 has no labels, so its IPv6 addresses are recognised by the
flag IFA_F_NODAD, which administrators rarely set.
"""

import ipaddress

from pyroute2.netlink.rtnl.ifaddrmsg import IFA_F_NODAD, IFA_F_STABLE_PRIVACY

from core.kernel.aliases_and_labels import label_of
from datapath.netlink.interfaces import SCOPE_UNIVERSE, Interface, IpAddress, addresses

EUI_64_FILLER = b"\xff\xfe"
"""The middle of an interface identifier that is derived from a MAC address. Source: RFC 4291, appendix A."""


def assigned(bridge: Interface) -> tuple[list[IpAddress], list[IpAddress]]:
    """Return our addresses on the bridge, and those that were added by hand. Raises: OSError."""
    added = [address for address in addresses(bridge.index) if not _is_generated(address)]
    own = [address for address in added if is_ours(address, bridge.name)]
    return own, [address for address in added if address not in own]


def is_ours(item: IpAddress, bridge: str) -> bool:
    """Return whether we have added an address."""
    if item.scope != SCOPE_UNIVERSE:
        return False
    return bool(item.flags & IFA_F_NODAD) if item.label is None else item.label == label_of(bridge)


def _is_generated(address: IpAddress) -> bool:
    """Return whether this is the link-local address that the kernel gives to every interface."""
    ip = ipaddress.ip_interface(address.cidr).ip
    if ip.version == 4 or not ip.is_link_local:
        return False
    return ip.packed[11:13] == EUI_64_FILLER or bool(address.flags & IFA_F_STABLE_PRIVACY)
