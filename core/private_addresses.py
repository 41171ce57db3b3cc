"""Decides which addresses are private. A host without a password trusts only those, and `--trusted-subnets`.

The same rule protects connections, exposed subnets, forwarding and metrics. The Debian package's `preinst` carries a
copy of this file, so it may import only the standard library.
"""

import ipaddress
from collections.abc import Iterable, Mapping
from functools import lru_cache

UNROUTED = (
    *("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "169.254.0.0/16", "127.0.0.0/8"),
    *("198.18.0.0/15", "fc00::/7", "fe80::/10", "::1/128"),
)
"""The ranges that the internet does not route. Tailnets use 100.64.0.0/10, and `weave lab` uses the benchmarking range
198.18.0.0/15. Source: RFC 6890."""
LAN_PREFIX_LENGTH = 64
"""Source: RFC 4291 §2.5.1."""
LAN_PREFIXES_MAX = 64

Network = ipaddress.IPv4Network | ipaddress.IPv6Network
Interface = ipaddress.IPv4Interface | ipaddress.IPv6Interface


def is_private(host: str, further: tuple[str, ...] = (), public_zones: tuple[str, ...] = ()) -> bool:
    """Return whether a numeric address is in an unrouted range, or in one of the `further` subnets.

    Those are the result of `lan_prefixes`, and the trusted subnets. Anything that is not an address counts as public.
    So does a link-local address in one of the `public_zones`.
    """
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return False
    if isinstance(address, ipaddress.IPv6Address):
        if address.scope_id in public_zones:
            return False
        address = address.ipv4_mapped or address
    return any(address in network for network in private_networks(further))


def is_in(host: str, subnets: Iterable[str]) -> bool:
    """Return whether a numeric address is in one of some subnets, such as the trusted ones."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return False
    return any(address in ipaddress.ip_network(subnet, strict=False) for subnet in subnets)


def is_private_subnet(cidr: str) -> bool:
    """Return whether a whole subnet is in an unrouted range."""
    subnet = ipaddress.ip_network(cidr, strict=False)
    return any(subnet[0] in network and subnet[-1] in network for network in private_networks(()))


@lru_cache(16)
def private_networks(further: tuple[str, ...]) -> tuple[Network, ...]:
    """Return all that `is_private` accepts, without overlaps, ascending and IPv4 first."""
    networks = [ipaddress.ip_network(cidr, strict=False) for cidr in (*UNROUTED, *further)]
    ipv4 = ipaddress.collapse_addresses(it for it in networks if isinstance(it, ipaddress.IPv4Network))
    ipv6 = ipaddress.collapse_addresses(it for it in networks if isinstance(it, ipaddress.IPv6Network))
    return (*ipv4, *ipv6)


def lan_prefixes(links: Iterable[Iterable[str]]) -> tuple[str, ...]:
    """Return the global IPv6 prefixes that count as private, given the CIDRs of each of this host's interfaces.

    Most homes have no other IPv6 prefix than the provider's. A link is such a LAN if it has IPv4 addresses and all of
    them are private. A link-local one does not count, because a rented server without IPv4 may have assigned it itself.
    """
    prefixes = []
    for cidrs in links:
        own = [ipaddress.ip_interface(cidr) for cidr in cidrs]
        if _has_only_private_ipv4(own):
            prefixes += [_prefix_of(it) for it in own if it.version == 6 and not is_private(str(it.ip))]
    return tuple(sorted(dict.fromkeys(prefixes))[:LAN_PREFIXES_MAX])


def public_zones(links: Mapping[int, Iterable[str]]) -> tuple[str, ...]:
    """Return the indices of the interfaces that have a public address and are no such LAN, as IPv6 zones.

    Such a link is a provider's segment, on which the other customers have link-local addresses too.
    """
    parsed = {index: [ipaddress.ip_interface(cidr) for cidr in cidrs] for index, cidrs in sorted(links.items())}
    public = (index for index, own in parsed.items() if not all(is_private(str(it.ip)) for it in own))
    return tuple(str(index) for index in public if not _has_only_private_ipv4(parsed[index]))


def _has_only_private_ipv4(own: Iterable[Interface]) -> bool:
    ipv4 = [str(it.ip) for it in own if it.version == 4 and not it.ip.is_link_local and not it.ip.is_loopback]
    return bool(ipv4) and all(map(is_private, ipv4))


def _prefix_of(own: Interface) -> str:
    """Return the subnet of an address if it is a /64 or narrower, and otherwise the /64 around the address.

    DHCPv6 assigns single addresses, and a provider may put a prefix on a link that all its customers share.
    """
    length = own.network.prefixlen
    is_subnet = LAN_PREFIX_LENGTH <= length < own.max_prefixlen
    return str(ipaddress.ip_network((own.ip, length if is_subnet else LAN_PREFIX_LENGTH), strict=False))
