"""Parts of nftables rules and sets that several tables use, in nft's syntax."""

import errno
import ipaddress
from collections.abc import Iterable
from typing import Any

from datapath.firewall.table import Set

PROTOCOLS = {4: "ip", 6: "ip6"}
"""By IP version, nft's name of the header."""
IS_NEW, IS_ESTABLISHED = "ct state != { established, related }", "ct state { established, related }"
IS_TRANSLATED, IS_NOT_TRANSLATED = "ct status & dnat != 0", "ct status & dnat == 0"
DROP = "counter drop"


def version_of(text: str) -> int:
    """Return the IP version of an address or a CIDR."""
    return 6 if ":" in text else 4


def set_mark(bits: int) -> str:
    """Return the statement that sets bits of the packet mark."""
    return f"meta mark set meta mark | {bits:#x}"


def clear_mark(bits: int) -> str:
    """Return the statement that clears bits of the packet mark."""
    return f"meta mark set meta mark & {0xFFFF_FFFF ^ bits:#x}"


def device(name: str) -> str:
    """Return a device's name for use in a rule. Raises: OSError if nft's syntax cannot express it."""
    if '"' in name:
        raise OSError(errno.EILSEQ, f"nftables rules cannot contain the quote in the name of {name!r}: rename it")
    # A final asterisk would be a wildcard.
    return f'"{name[:-1]}\\*"' if name.endswith("*") else f'"{name}"'


def from_other_device(name: str) -> str:
    """Return the match for packets that arrived on any device but one. The host's own have no input device."""
    return f"meta iif != 0 iifname != {device(name)}"


def source(cidr: str, *, is_negated: bool = False) -> str:
    """Return a match of the source address with an address or a subnet."""
    return f"{PROTOCOLS[version_of(cidr)]} saddr {'!= ' if is_negated else ''}{cidr}"


def destination(cidr: str, *, is_negated: bool = False) -> str:
    """Return a match of the destination address with an address or a subnet."""
    return f"{PROTOCOLS[version_of(cidr)]} daddr {'!= ' if is_negated else ''}{cidr}"


def device_set(name: str, devices: Iterable[str]) -> Set:
    """Return a set of device names, which may contain any character."""
    return Set(name, "type ifname", tuple(f'"{it}"' for it in devices))


def address_set(name: str, version: int, addresses: Iterable[str], *, is_kept: bool = False) -> Set:
    """Return a set of those addresses that have an IP version."""
    elements = tuple(address for address in addresses if version_of(address) == version)
    return Set(name, f"type ipv{version}_addr", elements, is_kept)


def range_set(name: str, version: int, ranges: Iterable[str]) -> Set:
    """Return a set of those ranges (`first-last`) that have an IP version."""
    ends = (item.split("-") for item in ranges if version_of(item) == version)
    # nft 0.9.8 refuses a range of one address.
    elements = tuple(first if first == last else f"{first}-{last}" for first, last in ends)
    return Set(name, f"type ipv{version}_addr; flags interval", elements)


def parse_ranges(elements: Iterable[Any]) -> list[str]:
    """Return the elements of a `range_set` as `first-last`, without those of an unknown form. `Any`: nft's JSON."""
    ranges = []
    for element in elements:
        match element:
            case str(address):
                ranges.append(f"{address}-{address}")
            case {"range": [first, last]}:
                ranges.append(f"{first}-{last}")
            case {"prefix": {"addr": address, "len": length}}:
                network = ipaddress.ip_network(f"{address}/{length}")
                ranges.append(f"{network[0]}-{network[-1]}")
    return ranges
