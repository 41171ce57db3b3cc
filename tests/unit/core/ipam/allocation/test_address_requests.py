"""Tests the IPAM API: which requests to allocate, claim and free addresses are accepted."""

import pytest

from core.config import Config
from tests.unit.core.ipam.clusters import committed_reply, lookup, one_host


@pytest.mark.parametrize(
    ("subnet", "error"),
    [
        ("10.32.0.1/26", "! invalid subnet - bits after network prefix are not all zero: 10.32.0.1/26"),
        ("10.32.0.0/31", "! invalid subnet - smaller than minimum size 4: 10.32.0.0/31"),
        ("10.40.0.0/24", "! range 10.40.0.0/24 out of bounds: 10.32.0.0/26"),
        ("nonsense", "! invalid CIDR address: nonsense"),
    ],
)
def test_invalid_or_out_of_range_subnet_is_rejected(subnet: str, error: str) -> None:
    host = one_host()
    assert host.reply(host.allocate("a", subnet)) == error


def test_without_an_ip_range_allocation_fails_and_claims_succeed() -> None:
    host = one_host()
    host.config = Config(host.name, "h1")
    host.boot()
    assert host.reply(host.allocate("a")) == "! IP address allocation must be enabled to use 'net:'"
    assert committed_reply(host, host.claim("a", "10.9.0.1/24")) == ""
    assert host.allocator.describe() is None


def test_a_claimed_address_is_recorded_and_not_assigned_to_others() -> None:
    host = one_host()
    assert committed_reply(host, host.claim("a", "10.32.0.1/26")) == ""
    assert committed_reply(host, host.claim("a", "10.32.0.1/26")) == ""
    assert committed_reply(host, host.allocate("b")) == "10.32.0.2/26"
    assert host.reply(host.claim("b", "10.32.0.1/26")) == ("! Unable to claim: address 10.32.0.1 is already owned by a")
    assert committed_reply(host, host.claim("b", "192.168.0.1/24")) == ""
    assert host.reply(host.claim("b", "10.32.0.1")) == "! Unable to claim: invalid CIDR address: 10.32.0.1"


def test_freeing_an_address_that_the_ident_does_not_have_is_refused() -> None:
    host = one_host()
    host.allocate("a")
    assert host.reply(host.free("b")) == "! Delete: no addresses for b"
    assert host.reply(host.free("a", "10.32.0.9")) == "! Unable to free: Free: address 10.32.0.9 not found for a"
    assert committed_reply(host, host.free("a", "10.32.0.1")) == ""
    assert lookup(host, "a") == ""


def test_empty_overlong_or_nul_containing_ident_is_rejected() -> None:
    host = one_host()
    for ident in ("", "x" * 201, "a\0b"):
        assert host.reply(host.allocate(ident)) == "! the container name must be 1 to 200 bytes long"
    assert committed_reply(host, host.allocate("x" * 200)) == "10.32.0.1/26"
