"""Chooses the addresses that represent all machines outside the overlay: a verdict changes only at a block's edge."""

from bisect import bisect_right
from collections.abc import Iterable

from core.config import Config
from core.ordered_set import OrderedSet
from core.policy.model import Block, Rule
from core.types import Address, Subnet, address_of, is_v4, subnet_of

NO_MACHINES = ("0.0.0.0/8", "127.0.0.0/8", "224.0.0.0/3")
"""No client or server elsewhere has such an address."""
IPV6_UNICAST = (subnet_of("2000::/3"), subnet_of("fc00::/7"))
ANY_CLIENT = address_of("198.51.100.1")
"""Stands for the addresses that no policy names (RFC 5737)."""
ANY_IPV6_CLIENT = address_of("2001:db8::1")
"""Stands for the IPv6 addresses that no policy names (RFC 3849)."""


def overlay_ranges(config: Config) -> tuple[Subnet, ...]:
    """Return the ranges from which containers get their addresses."""
    allocated = () if config.universe is None else config.universe.parts
    return (*config.subnets, *allocated, subnet_of(config.network_range))


def block_edges(rules: Iterable[Rule]) -> list[Address]:
    """Return the addresses at which a block or an exception begins, or has just ended, ascending."""
    blocks = (peer for rule in rules for peer in rule.peers or () if isinstance(peer, Block))
    return sorted({edge for block in blocks for part in (block.cidr, *block.excepts) for edge in (part.lo, part.hi)})


def addresses_outside(ranges: Iterable[Subnet], rules: Iterable[Rule], *, is_ipv4: bool) -> list[Address]:
    """Return addresses of machines outside some ranges, in one family."""
    inside = (*ranges, *map(subnet_of, NO_MACHINES))
    is_in_family = is_v4 if is_ipv4 else _is_ipv6_unicast

    def is_outside(address: Address) -> bool:
        return is_in_family(address) and not any(address in part for part in inside)

    edges = block_edges(rules)
    beside_edges = (Address(edge - step) for edge in edges for step in (0, 1))
    samples = list(filter(is_outside, OrderedSet((ANY_CLIENT, ANY_IPV6_CLIENT, *beside_edges))))
    # Both ends of the span between two edges may be no machine's, as in 0.0.0.0/1. Its machines then begin further in.
    sampled_spans = OrderedSet(bisect_right(edges, sample) for sample in samples)
    first_machines = (*(part.hi for part in inside), *(block.lo for block in IPV6_UNICAST))
    for address in filter(is_outside, first_machines):
        span = bisect_right(edges, address)
        if span not in sampled_spans:
            sampled_spans.add(span)
            samples.append(address)
    return samples


def _is_ipv6_unicast(address: Address) -> bool:
    return any(address in block for block in IPV6_UNICAST)
