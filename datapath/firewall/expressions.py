"""Parts of nftables rules. Matches and statements are in the JSON form of nft."""

from collections.abc import Iterable
from typing import Any

from datapath.firewall.nftables import match

Json = dict[str, Any]

MARK = {"meta": {"key": "mark"}}
TRANSLATED = {"&": [{"ct": {"key": "status"}}, 1 << 5]}
"""The conntrack status bit for DNAT. Source: `IPS_DST_NAT`, nf_conntrack_common.h."""
IS_TRANSLATED, IS_NOT_TRANSLATED = match(TRANSLATED, 0, "!="), match(TRANSLATED, 0)


def version_of(text: str) -> int:
    """Return the IP version of an address or a CIDR."""
    return 6 if ":" in text else 4


def set_mark(bits: int) -> Json:
    """Return the statement that sets bits of the packet mark."""
    return {"mangle": {"key": MARK, "value": {"|": [MARK, bits]}}}


def clear_mark(bits: int) -> Json:
    """Return the statement that clears bits of the packet mark."""
    return {"mangle": {"key": MARK, "value": {"&": [MARK, 0xFFFF_FFFF ^ bits]}}}


def match_device(key: str, name: str, op: str = "==") -> Json:
    """Return a match on `iifname` or `oifname`."""
    return match({"meta": {"key": key}}, name, op)


def match_other_input(name: str) -> tuple[Json, ...]:
    """Return the matches for packets that arrived on any device but one. The host's own have no input device."""
    return match({"meta": {"key": "iif"}}, 0, "!="), match_device("iifname", name, "!=")


def ip_field(field: str, version: int) -> Json:
    """Return a field of the IPv4 or IPv6 header."""
    return {"payload": {"protocol": "ip" if version == 4 else "ip6", "field": field}}


def range_set(name: str, version: int, ranges: Iterable[str]) -> Json:
    """Return the fields of a set that holds those ranges (`first-last`) that have an IP version."""
    elements = [{"range": item.split("-")} for item in ranges if version_of(item) == version]
    return {
        "name": name,
        "type": f"ipv{version}_addr",
        "flags": ["interval"],
        **({"elem": elements} if elements else {}),
    }


def match_address(field: str, cidr: str, op: str = "==") -> Json:
    """Return a match of `saddr` or `daddr` with a subnet."""
    address, _, length = cidr.partition("/")
    return match(ip_field(field, version_of(cidr)), {"prefix": {"addr": address, "len": int(length)}}, op)
