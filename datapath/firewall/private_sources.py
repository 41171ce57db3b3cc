"""The nftables sets of the source addresses that count as private (`NatRules.sources`), for any table."""

import ipaddress
from collections.abc import Iterable, Iterator
from typing import Any

from datapath.firewall.expressions import Json, ip_field, range_set
from datapath.firewall.nftables import match

SETS = {4: "private4", 6: "private6"}
IS_NEW = match({"ct": {"key": "state"}}, {"set": ["established", "related"]}, "!=")


def sets(sources: Iterable[str]) -> Iterator[Json]:
    """Yield the fields of each set."""
    for version, name in SETS.items():
        yield range_set(name, version, sources)


def is_from_stranger(version: int) -> Json:
    """Return the match for a source address that is in none of the ranges."""
    return match(ip_field("saddr", version), f"@{SETS[version]}", "!=")


def parse(items: Iterable[Json]) -> tuple[str, ...]:
    """Return the ranges in the listing of a table, in the order of `NatRules.sources`."""
    found = (item["set"] for item in items if "set" in item and item["set"]["name"] in SETS.values())
    ranges = filter(None, (range_of(element) for fields in found for element in fields.get("elem", ())))
    return tuple(sorted(ranges, key=lambda text: ipaddress.get_mixed_type_key(_first_of(text))))


def range_of(element: Any) -> str:
    """Return a set element as `first-last`, or an empty string if it has an unknown form."""
    if isinstance(element, str):
        return f"{element}-{element}"
    if isinstance(element, dict) and "range" in element:
        return "-".join(element["range"])
    if isinstance(element, dict) and "prefix" in element:
        network = ipaddress.ip_network(f"{element['prefix']['addr']}/{element['prefix']['len']}")
        return f"{network[0]}-{network[-1]}"
    return ""


def _first_of(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    return ipaddress.ip_address(text.partition("-")[0])
