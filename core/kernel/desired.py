"""Builds the desired kernel objects of a container's interface, and derives its device names and MAC address.

The functions are pure, so a restarted agent computes the same objects and names as its predecessor.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator

from core.config import Config
from core.defaults import DNS_NO_RECURSION_ADDRESS, DNS_SERVER_SUBNET, NAME_SERVER, NAME_SERVER_IPV6
from core.facts.types import AttachmentRecord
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
from core.types import PeerName

MULTICAST = "224.0.0.0/4"
NAME_SERVER_ROUTES = {NAME_SERVER: DNS_SERVER_SUBNET, NAME_SERVER_IPV6: f"{NAME_SERVER_IPV6}/128"}
HOST_IFNAME_PREFIX, INNER_IFNAME_PREFIX = "vethwepl", "vethwepg"
HOST_IFNAME_DIGITS = 7
"""Linux allows 15 bytes in an interface name."""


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
    for server, route in NAME_SERVER_ROUTES.items():
        if server in config.name_server_addresses and any((":" in cidr) == (":" in route) for cidr in record.addresses):
            yield ContainerRoute(container, ifname, netns, route)
    # IPv6 needs no multicast route: the kernel adds one to each interface, and senders select the interface.
    if record.multicast_route and any(":" not in cidr for cidr in record.addresses):
        yield ContainerRoute(container, ifname, netns, MULTICAST)


def name_server_addresses(*, has_ipv6: bool) -> tuple[str, ...]:
    """Return the fixed addresses of a host's DNS server."""
    return (
        (NAME_SERVER, DNS_NO_RECURSION_ADDRESS, NAME_SERVER_IPV6)
        if has_ipv6
        else (NAME_SERVER, DNS_NO_RECURSION_ADDRESS)
    )


def dns_server_for(addresses: Iterable[str]) -> str:
    """Return the DNS server address for a container with these addresses."""
    is_ipv6 = [":" in address for address in addresses]
    return NAME_SERVER_IPV6 if is_ipv6 and all(is_ipv6) else NAME_SERVER


def host_side_ifname(config: Config, attachment: AttachmentId) -> str:
    """Return the host-side device of an attachment: its veth, or the bridge for the host itself."""
    return config.bridge if attachment == EXPOSED else host_ifname(*attachment)


def host_ifname(container: str, ifname: str) -> str:
    """Return the name of the host side of a container's veth pair. It is deterministic and 15 bytes long."""
    return HOST_IFNAME_PREFIX + _digits(container, ifname)


def inner_ifname(container: str, ifname: str) -> str:
    """Return the name of a veth's container side until libnetwork moves it. It is deterministic and 15 bytes long."""
    return INNER_IFNAME_PREFIX + _digits(container, ifname)


def _digits(container: str, ifname: str) -> str:
    digest = hashlib.blake2b(f"{container}\0{ifname}".encode(), digest_size=16).hexdigest()
    return digest[:HOST_IFNAME_DIGITS]


def mac_of(peer: PeerName, container: str, ifname: str) -> str:
    """Return the MAC address of an interface.

    It is deterministic, so neighbour caches stay valid when a container is attached again on the same host.
    """
    text = "\0".join((peer, container, ifname))
    digest = hashlib.blake2b(text.encode(), digest_size=6).digest()
    # Locally administered, unicast.
    octets = (digest[0] & 0xFE | 0x02, *digest[1:])
    return ":".join(f"{octet:02x}" for octet in octets)
