"""Tests which DNS zones an exposed host's resolver sends to our server."""

import pytest

from core.dns.host_zones import ZONES_MAX, host_zones
from core.types import subnet_of


@pytest.mark.parametrize(
    ("subnet", "reverse"),
    [
        ("10.0.0.0/8", ["10.in-addr.arpa"]),
        ("10.32.0.0/12", [f"{number}.10.in-addr.arpa" for number in range(32, 48)]),
        ("10.61.220.0/22", [f"{number}.61.10.in-addr.arpa" for number in range(220, 224)]),
        ("10.2.1.4/31", ["4.1.2.10.in-addr.arpa", "5.1.2.10.in-addr.arpa"]),
        ("fd00:32::/31", ["2.3.0.0.0.0.d.f.ip6.arpa", "3.3.0.0.0.0.d.f.ip6.arpa"]),
    ],
)
def test_reverse_zones_cover_exactly_the_subnet(subnet: str, reverse: list[str]) -> None:
    assert list(host_zones("weave.local.", [subnet_of(subnet)] * 2)) == ["weave.local", *reverse]


def test_a_host_that_is_not_exposed_has_no_zone() -> None:
    assert host_zones("weave.local.", []) == ()


def test_the_subnets_with_the_most_zones_are_left_out_at_the_limit() -> None:
    zones = host_zones("weave.local.", [subnet_of(text) for text in ("10.1.0.0/17", "10.2.0.0/17", "10.3.0.0/24")])
    assert len(zones) == 1 + 128 + 1 <= ZONES_MAX
    assert (zones[0], "0.3.10.in-addr.arpa" in zones) == ("weave.local", True)
