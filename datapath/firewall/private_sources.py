"""The nftables sets of the source addresses that count as private (`NatRules.sources`), for any table."""

import ipaddress
from collections.abc import Iterable

from datapath.firewall.expressions import PROTOCOLS, parse_ranges, range_set
from datapath.firewall.table import Set
from datapath.firewall.writer import Listing

SETS = {4: "private4", 6: "private6"}


def sets(sources: Iterable[str]) -> tuple[Set, ...]:
    """Return the set of each IP version."""
    return tuple(range_set(name, version, sources) for version, name in SETS.items())


def is_from_stranger(version: int) -> str:
    """Return the match for a source address that is in none of the ranges."""
    return f"{PROTOCOLS[version]} saddr != @{SETS[version]}"


def parse(listing: Listing) -> tuple[str, ...]:
    """Return the ranges in a table, in the order of `NatRules.sources`."""
    ranges = parse_ranges(listing.elements(*SETS.values()))
    return tuple(sorted(ranges, key=lambda text: ipaddress.get_mixed_type_key(_first_of(text))))


def _first_of(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    return ipaddress.ip_address(text.partition("-")[0])
