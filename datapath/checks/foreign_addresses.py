"""A `weave doctor` check that detects addresses and routes of other programs on weavenet's internal devices.

A network manager that configures every Ethernet device gives them link-local addresses, and may route the host's
default traffic into one of them. Their names lack the prefix `veth`, by which such programs are usually told to ignore
containers.
"""

import ipaddress
from collections.abc import Iterator

from core.defaults import DNS_SERVER_DEVICE, SLEEVE_DEVICE
from core.health.diagnostic import ERROR, Finding
from datapath.netlink import interfaces
from datapath.netlink.interfaces import IP_FAMILIES, RTPROT_KERNEL

SHOWN_MAX = 3
EXCLUSIONS = (
    "exclude the devices weave*, vxlan-* and veth* there, and restart it. For ConnMan, add 'weave,vxlan,veth' to "
    "NetworkInterfaceBlacklist in /etc/connman/main.conf; for dhcpcd, add 'denyinterfaces weave* vxlan-* veth*' to "
    "/etc/dhcpcd.conf"
)


def address_findings(port: int) -> Iterator[Finding]:
    """Yield a finding for each internal device with an address or a route. `port` is VXLAN's. Raises: OSError."""
    for link in filter(None, map(interfaces.find, (SLEEVE_DEVICE, DNS_SERVER_DEVICE, f"vxlan-{port}"))):
        if foreign := _foreign(link.index):
            text = (
                f"the internal device {link.name} has {', '.join(foreign[:SHOWN_MAX])}, which can take this host "
                "offline; the likely cause is a network manager such as ConnMan or dhcpcd"
            )
            flushes = ("ip address flush", "ip route flush table all", "ip -6 route flush table all")
            command = "; ".join(f"{flush} dev {link.name}" for flush in flushes)
            yield Finding(ERROR, "devices", text, f"{EXCLUSIONS}. Then run: {command}")


def _foreign(index: int) -> list[str]:
    """Describe the addresses and routes of a device, except those that the kernel adds by itself."""
    addresses = (ipaddress.ip_interface(item.cidr) for item in interfaces.addresses(index))
    routes = (route for family in IP_FAMILIES for route in interfaces.routes(family, index, 0))
    return [
        *(f"the address {address}" for address in addresses if address.version == 4 or not address.is_link_local),
        *(f"a route to {route.destination}" for route in routes if not _is_automatic(route)),
    ]


def _is_automatic(route: interfaces.Route) -> bool:
    """Before Linux 5.11, the route for IPv6 multicast has another protocol, but is in the local table."""
    return route.protocol == RTPROT_KERNEL or route.table == interfaces.TABLE_LOCAL
