"""Tests how far each kind of host is kept off the overlay."""

from dataclasses import replace

import pytest

from core.kernel.bridge_restrictions import Restriction, restrictions
from core.kernel.nat_objects import NatRules

NO_IPV4, NO_IPV6, NO_MULTICAST = Restriction
IPV4, IPV6, COMPOSE = "10.32.0.0/12", "fd00:7::/64", "10.61.220.0/22"


def for_services(*subnets: str) -> NatRules:
    return NatRules("weave", (), (), closed=subnets)


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        (None, {NO_IPV4, NO_IPV6, NO_MULTICAST}),
        (for_services(IPV4), {NO_MULTICAST, NO_IPV6}),
        (for_services(IPV6), {NO_MULTICAST, NO_IPV4}),
        (for_services(IPV4, IPV6), {NO_MULTICAST}),
        (NatRules("weave", (IPV4,), ()), set()),
        (NatRules("weave", (IPV4,), (IPV4,), closed=(COMPOSE,)), set()),
    ],
)
def test_restrictions_follow_the_purpose_of_the_addresses(rules: NatRules | None, expected: set[Restriction]) -> None:
    assert set(restrictions(rules, has_own_address=rules is not None, has_foreign_address=False)) == expected
    assert restrictions(rules, has_own_address=rules is not None, has_foreign_address=True) == ()


@pytest.mark.parametrize("rules", [None, replace(for_services(), is_intact=False)], ids=["deleted", "flushed"])
def test_host_with_an_address_is_left_alone_until_its_rules_are_repaired(rules: NatRules | None) -> None:
    assert restrictions(rules, has_own_address=True, has_foreign_address=False) is None
    assert restrictions(rules, has_own_address=False, has_foreign_address=False) == (NO_IPV4, NO_IPV6, NO_MULTICAST)
