"""Builds the desired state of a container's interface (veth pair, addresses, routes) as `core.kernel.objects` data.

The functions are pure, so a restarted agent computes the same objects as its predecessor.
"""

from collections.abc import Iterable, Iterator

from core.config import Config
from core.defaults import DNS_NO_RECURSION_ADDRESS, DNS_SERVER, DNS_SERVER_IPV6, DNS_SERVER_SUBNET
from core.facts.types import AttachmentRecord
from core.kernel.ifnames_and_macs import host_ifname, inner_ifname
from core.kernel.objects import (
    ContainerAddress,
    ContainerLinkUp,
    ContainerRoute,
    ContainerVeth,
    KernelObject,
    LibnetworkVeth,
)
from core.kernel.plan import EXPOSED, AttachmentId
from core.kernel.subnets import membership

MULTICAST = "224.0.0.0/4"
DNS_SERVER_ROUTES = {DNS_SERVER: DNS_SERVER_SUBNET, DNS_SERVER_IPV6: f"{DNS_SERVER_IPV6}/128"}


def in_order(objects: Iterable[KernelObject]) -> tuple[KernelObject, ...]:
    """Return the objects sorted by stage and key. Of objects with the same key, the first is kept."""
    unique: dict[tuple[str, ...], KernelObject] = {}
    for item in objects:
        # Short ids clash for a moment after two networks merge. The lowest peer name keeps its id, as in `ShortIds`.
        unique.setdefault(item.key, item)
    return tuple(sorted(unique.values(), key=lambda item: (item.stage, item.key)))


def attachment_objects(config: Config, container: str, ifname: str, record: AttachmentRecord) -> Iterator[KernelObject]:
    """Yield the kernel objects of one attachment.

    An interface without addresses has none, unless libnetwork manages it.
    """
    netns = record.netns
    outer, inside = host_ifname(container, ifname), membership(config, record.addresses)
    if not netns:
        inner = inner_ifname(container, ifname)
        yield LibnetworkVeth(
            container, ifname, outer, inner, record.mac, config.mtu, record.addresses, membership=inside
        )
        return
    if not record.addresses:
        return
    yield ContainerVeth(container, ifname, outer, netns, record.mac, config.mtu, membership=inside)
    for cidr in record.addresses:
        yield ContainerAddress(container, ifname, netns, cidr)
    yield ContainerLinkUp(container, ifname, netns)
    for server, route in DNS_SERVER_ROUTES.items():
        if server in config.dns_server_addresses and any((":" in cidr) == (":" in route) for cidr in record.addresses):
            yield ContainerRoute(container, ifname, netns, route)
    # IPv6 needs no multicast route: the kernel adds one to each interface, and senders select the interface.
    if record.multicast_route and any(":" not in cidr for cidr in record.addresses):
        yield ContainerRoute(container, ifname, netns, MULTICAST)


def dns_server_addresses(*, has_ipv6: bool) -> tuple[str, ...]:
    """Return the fixed addresses of a host's DNS server."""
    return (
        (DNS_SERVER, DNS_NO_RECURSION_ADDRESS, DNS_SERVER_IPV6) if has_ipv6 else (DNS_SERVER, DNS_NO_RECURSION_ADDRESS)
    )


def dns_server_for(addresses: Iterable[str]) -> str:
    """Return the DNS server address for a container with these addresses."""
    is_ipv6 = [":" in address for address in addresses]
    return DNS_SERVER_IPV6 if is_ipv6 and all(is_ipv6) else DNS_SERVER


def host_side_ifname(config: Config, attachment: AttachmentId) -> str:
    """Return the host-side device of an attachment: its veth, or the bridge for the host itself."""
    return config.bridge if attachment == EXPOSED else host_ifname(*attachment)
