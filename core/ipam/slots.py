"""Defines slots, which divide the subnets of all named networks (`core.networks`) among the hosts.

A slot is an address in the last /26 of the IPv4 allocation range. The host that has leased the k-th address of that
block allocates the offsets 16k to 16k+15 in every named network. The ring gives an address to only one host, so hosts
need no further coordination. The first and the last address are never leased, which leaves slots 0 and 63 for manual
use.
"""

from core.context import Context
from core.defaults import SLOT_SIZE as SLOT_SIZE
from core.facts.types import AttachmentRecord
from core.ipam.address_range import Universe
from core.types import IPV4, Address, Subnet, cidr_of

HOLDER = "weave:slot"
"""The holder of the leases."""
BLOCK_PREFIX, RANGE_PREFIX_MAX = 26, 24
"""The prefix length of the block, and of the smallest allocation range that can spare it."""
BLOCK_SIZE = 1 << (32 - BLOCK_PREFIX)
SLOTS_MAX = BLOCK_SIZE - 2


def slot_block(universe: Universe | None) -> Subnet | None:
    """Return the addresses that serve as slots; None if the range has no IPv4 part that is large enough."""
    part = None if universe is None else universe.parts[0]
    if part is None or part.family != IPV4 or part.prefix > RANGE_PREFIX_MAX:
        return None
    return Subnet(Address(part.hi - BLOCK_SIZE), BLOCK_PREFIX)


def addresses_of_slot(slot: Address, subnet: Subnet) -> range:
    """Return the addresses that a slot has in the subnet of a network."""
    first = subnet.lo + slot % BLOCK_SIZE * SLOT_SIZE
    return range(first, first + SLOT_SIZE)


def has_containers(context: Context, slot: Address) -> bool:
    """Return whether a local container has an address of a slot. O(interfaces)."""
    records = (record for _, record in context.facts.of(context.me, AttachmentRecord) if record.network)
    cidrs = (cidr_of(text) for record in records for text in record.addresses)
    return any(cidr.address in addresses_of_slot(slot, cidr.subnet) for cidr in cidrs)
