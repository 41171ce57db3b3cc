"""Parses and validates the IP allocation range that all hosts share (`--ipalloc-range`), and the subnets within it.

The range is one IPv4 CIDR, one IPv6 CIDR, or one of each. The code calls the whole range the universe, and each CIDR a
part. This module also determines which addresses of a subnet can be assigned to containers.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import pairwise

from core.types import IPV6, Address, Subnet, family_of, is_v4, subnet_of

ADDRESSES_MIN = 4
"""Size of the smallest subnet that addresses are assigned from: the first and the last one are never assigned."""
ANYCAST_COUNT = 128
"""Addresses at the end of an IPv6 subnet that are reserved for anycast services. Source: RFC 2526 §2."""
INTERFACE_ID_BITS = 64
"""Length of the interface id in normal IPv6 subnets (RFC 4291 §2.5.1). Smaller ones cannot spare anycast addresses."""
READABLE_MAX = 1 << 40
"""Larger counts are shown as powers of two."""
IPAM_DISABLED = "IP address allocation must be enabled to use 'net:'"
NOT_FOR_CONTAINERS = "IPv6 below 100::, link-local, site-local and multicast addresses are not for containers"
_UNUSABLE = tuple(subnet_of(text) for text in ("::/8", "fe80::/9", "ff00::/8"))
"""IPv6 ranges that no container can use: special, link-local, site-local and multicast addresses.

Source: IANA's address space registry."""


@dataclass(frozen=True, slots=True)
class Universe:
    """The value of `--ipalloc-range`.

    One ring (`core.ipam.ring.ring`) covers both parts. IPv4 and IPv6 addresses share one 128-bit number space, in which
    the parts are never adjacent. Every range that a host owns or transfers lies within one part, so the ring need not
    distinguish address families.
    """

    parts: tuple[Subnet, ...]
    """One or two, at most one of each family; IPv4 comes first."""

    def __post_init__(self) -> None:
        """Check the parts. Raises: ValueError with a message for users."""
        if not self.parts:
            raise ValueError("the address range is empty")
        _check_disjoint(self.parts)

    @property
    def size(self) -> int:
        """Count of addresses."""
        return sum(part.size for part in self.parts)

    def __contains__(self, address: Address) -> bool:
        return any(address in part for part in self.parts)

    def __str__(self) -> str:
        return ",".join(map(str, self.parts))

    def part_at(self, address: Address) -> Subnet | None:
        """Return the part that contains an address; None if there is none."""
        return next((part for part in self.parts if address in part), None)

    def within(self, lo: int, hi: int) -> bool:
        """Return whether `[lo, hi)` is not empty and lies within one part."""
        return any(part.lo <= lo < hi <= part.hi for part in self.parts)

    def clip(self, subnet: Subnet) -> tuple[Address, Address] | None:
        """Return the assignable addresses of a subnet that lie in the universe; None when there are none."""
        lo, hi = hosts_of(subnet)
        for part in self.parts:
            if part.family == subnet.family and max(lo, part.lo) < min(hi, part.hi):
                return Address(max(lo, part.lo)), Address(min(hi, part.hi))
        return None

    def defaults(self, chosen: tuple[Subnet, ...]) -> tuple[Subnet, ...]:
        """Return the default subnet of each family: the chosen one, else the whole part."""
        by_family = {subnet.family: subnet for subnet in chosen}
        return tuple(by_family.get(part.family, part) for part in self.parts)


def universe_of(text: str) -> Universe:
    """Parse `CIDR` or `CIDR,CIDR`. The order does not matter, so hosts with the same two blocks always agree.

    Raises: ValueError with a message for users.
    """
    return Universe(subnets_of(text))


def subnets_of(text: str) -> tuple[Subnet, ...]:
    """Parse CIDRs separated by commas, at most one of each family; return them ascending.

    Raises: ValueError with a message for users.
    """
    subnets = tuple(sorted(subnet_of(item.strip()) for item in text.split(",")))
    for subnet in subnets:
        is_unfit = any(unfit.lo < subnet.hi and subnet.lo < unfit.hi for unfit in _UNUSABLE)
        if subnet.family == IPV6 and is_unfit:
            raise ValueError(f"{subnet}: {NOT_FOR_CONTAINERS}; use a subnet of fd00::/8")
    _check_disjoint(subnets)
    return subnets


def unusable_subnet_reason(universe: Universe, subnet: Subnet) -> str:
    """Return why no address of a subnet can ever be assigned; empty when one can."""
    if subnet.size < ADDRESSES_MIN:
        return f"invalid subnet - smaller than minimum size {ADDRESSES_MIN}: {subnet}"
    if universe.clip(subnet) is None:
        return f"range {subnet} out of bounds: {universe}"
    return ""


def unusable_address_reason(address: Address) -> str:
    """Return why no container can use an address; empty when one can."""
    if not is_v4(address) and any(address in unfit for unfit in _UNUSABLE):
        return NOT_FOR_CONTAINERS
    return ""


def hosts_of(subnet: Subnet) -> tuple[Address, Address]:
    """Return the range of addresses in a subnet that can be assigned.

    The first one cannot: it is the network address of IPv4, or the anycast address of the routers in IPv6 (RFC 4291
    §2.6.1). Neither can the last one, the broadcast address of IPv4. IPv6 has no broadcast, but reserves the last 128
    addresses for anycast. In small IPv6 subnets, which cannot spare these, only the last one is left out.
    """
    is_large = not is_v4(subnet.lo) and subnet.prefix <= INTERFACE_ID_BITS
    return Address(subnet.lo + 1), Address(subnet.hi - (ANYCAST_COUNT if is_large else 1))


def sizes_of(universe: Universe, addresses: Iterable[Address]) -> tuple[int, ...]:
    """Count addresses by family, in the order of the parts. Addresses of other families are not counted."""
    counts = {part.family: 0 for part in universe.parts}
    for address in addresses:
        family = family_of(address)
        if family in counts:
            counts[family] += 1
    return tuple(counts.values())


def amount(count: int) -> str:
    """Format a count of addresses for people: `4096`, `2^63`, `1.5*2^62`."""
    if count <= READABLE_MAX:
        return str(count)
    exponent = count.bit_length() - 1
    # Use integers, because a float cannot hold all digits.
    tenths = (count * 10 >> exponent) / 10
    return f"2^{exponent}" if tenths == 1 else f"{tenths:g}*2^{exponent}"


def _check_disjoint(subnets: tuple[Subnet, ...]) -> None:
    for one, other in pairwise(subnets):
        if one.family == other.family:
            raise ValueError(f"{one} and {other} are both {one.family}; only one range per address family is allowed")
        # Parts that touch would be one range of the ring.
        if one.hi >= other.lo:
            raise ValueError(f"{one} and {other} overlap or are not in ascending order")
