"""Tests the cluster's IP allocation range, single-stack and dual-stack."""

import pytest

from core.ipam.address_range import Universe, amount, hosts_of, sizes_of, subnets_of, universe_of
from core.ipam.ring.bootstrap import ring_id_of
from core.types import Address, Subnet, address_of, address_text, subnet_of

DUAL = universe_of("10.32.0.0/12,fd00:10:32::/64")


def clip(universe: Universe, subnet: str) -> list[str] | None:
    bounds = universe.clip(subnet_of(subnet))
    return None if bounds is None else [address_text(bounds[0]), address_text(Address(bounds[1] - 1))]


def test_order_of_the_ipv4_and_ipv6_cidrs_does_not_matter() -> None:
    assert universe_of("fd00:10:32::/64, 10.32.0.0/12") == DUAL
    assert str(DUAL) == "10.32.0.0/12,fd00:10:32::/64"


def test_ring_id_of_an_ipv4_only_range_is_stable() -> None:
    assert ring_id_of(universe_of("10.32.0.0/12"), ("a", "b")) == "3f23c6401531"


def test_address_lookup_finds_the_cidr_of_its_family_or_none() -> None:
    assert address_of("10.32.0.1") in DUAL
    assert DUAL.part_at(address_of("fd00:10:32::9")) == subnet_of("fd00:10:32::/64")
    assert DUAL.part_at(address_of("fd00:10:33::9")) is None
    assert DUAL.size == (1 << 20) + (1 << 64)


def test_block_cannot_span_both_address_families() -> None:
    ipv4, ipv6 = DUAL.parts
    assert DUAL.within(ipv4.lo, ipv4.hi)
    assert DUAL.within(ipv6.hi - 1, ipv6.hi)
    assert not DUAL.within(ipv4.hi - 1, ipv6.lo + 1)
    assert not DUAL.within(ipv6.lo, ipv6.lo)


def test_assignable_addresses_are_clipped_to_the_range_and_exclude_reserved_ones() -> None:
    assert clip(DUAL, "10.32.5.0/24") == ["10.32.5.1", "10.32.5.254"]
    assert clip(DUAL, "fd00:10:32::/64") == ["fd00:10:32::1", "fd00:10:32:0:ffff:ffff:ffff:ff7f"], (
        "anycast addresses are excluded"
    )
    assert clip(DUAL, "fd00:10:32::a00/120") == ["fd00:10:32::a01", "fd00:10:32::afe"]
    assert clip(DUAL, "10.0.0.0/8") == ["10.32.0.0", "10.47.255.255"]
    assert clip(DUAL, "192.168.0.0/24") is None
    assert clip(DUAL, "fd00:10:33::/64") is None
    assert clip(universe_of("fd00::ffff:ffff:ffff:ff80/121"), "fd00::/64") is None, (
        "the range has only anycast addresses"
    )
    assert clip(universe_of("10.0.0.0/30"), "fd00::/8") is None


def test_family_without_a_default_subnet_uses_its_whole_range() -> None:
    configured = subnets_of("fd00:10:32::a00/120")
    assert [str(subnet) for subnet in DUAL.defaults(configured)] == ["10.32.0.0/12", "fd00:10:32::a00/120"]


def test_addresses_are_counted_by_family() -> None:
    addresses = [address_of(text) for text in ("fd00::1", "10.0.0.1", "fd00::2")]
    assert sizes_of(DUAL, addresses) == (1, 2)
    assert sizes_of(universe_of("fd00::/64"), addresses) == (2,)


@pytest.mark.parametrize(
    ("count", "text"),
    [(0, "0"), (1 << 20, "1048576"), (1 << 40, "1099511627776"), (1 << 63, "2^63"), ((1 << 63) * 3 // 2, "1.5*2^63")],
)
def test_very_large_address_counts_are_formatted_as_powers_of_two(count: int, text: str) -> None:
    assert amount(count) == text


def test_the_smallest_subnets_have_assignable_addresses() -> None:
    for text in ("10.0.0.0/30", "fd00::/126"):
        lo, hi = hosts_of(subnet_of(text))
        assert hi - lo == 2


def test_ipv6_slash_8_range_does_not_overflow() -> None:
    slash_8 = Subnet(address_of("fd00::"), 8)
    assert Universe((slash_8,)).within(slash_8.lo, slash_8.hi)
    assert amount(slash_8.size) == "2^120"


def test_out_of_range_address_is_formatted_as_hexadecimal() -> None:
    assert address_text(Address(1 << 130)).startswith("0x4")
    assert address_text(Address(-1)) == "-0x1"


@pytest.mark.parametrize("text", ["fe80::1%eth0", "::ffff:10.0.0.1"])
def test_scoped_and_ipv4_mapped_addresses_are_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="not supported"):
        address_of(text)
