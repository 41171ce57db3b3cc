"""Looks up addresses in compiled policy tables."""

from core.kernel.policy_objects import ANY_CLASS, AddressClass, BlockClass, ClassId
from core.policy.compiler import Tables
from core.types import address_of, cidr_of

TCP = 6
WEB = ("host", "web")


def class_at(tables: Tables, source: str) -> ClassId:
    """Look up an address as the kernel does: by longest prefix match, with IPv4 mapped into IPv6."""
    known = tables.entries.get(("address", source))
    if isinstance(known, AddressClass):
        return known.class_id
    blocks = [(cidr_of(block.cidr).subnet, block) for block in tables.entries.values() if isinstance(block, BlockClass)]
    matching = [(subnet.size, block.class_id) for subnet, block in blocks if address_of(source) in subnet]
    return min(matching, default=(0, ANY_CLASS))[1]
