"""Tests which subnets a container interface is a member of."""

from core.kernel.subnets import Membership, membership
from tests.unit.core.playbook import config


def test_addresses_in_one_subnet_count_once() -> None:
    member = membership(config(), ("10.9.0.1/24", "10.9.0.2/24", "fd00::1/64"))
    assert member == Membership(("10.9.0.0/24", "fd00::/64"), is_open=False)


def test_subnet_within_the_default_subnet_is_not_open() -> None:
    assert not membership(config(), ("10.32.0.1/25",)).is_open
    assert membership(config(), ("10.32.0.1/25", "10.32.0.2/24")).is_open
