"""Tests how slots divide the subnet of a network."""

from core.ipam.slots import SLOTS_MAX, addresses_of_slot
from core.types import Address, address_of, subnet_of


def test_slots_have_disjoint_host_addresses_within_the_subnet() -> None:
    subnet, first = subnet_of("10.48.4.0/22"), address_of("10.47.255.193")
    addresses = [item for number in range(SLOTS_MAX) for item in addresses_of_slot(Address(first + number), subnet)]
    assert len(set(addresses)) == len(addresses)
    assert subnet.lo < min(addresses) < max(addresses) < subnet.hi - 1
