"""Tests which IP addresses are valid for a container interface, and the error messages for invalid ones."""

import pytest

from core.attach.requests import check_limits, parse_addresses
from tests.unit.core.playbook import config

ATTACHMENT_ID = ("c1", "ethwe")


def validation_error(text: str) -> str:
    """Return the validation error for an address, or an empty string if it is valid."""
    try:
        check_limits(ATTACHMENT_ID, (), *parse_addresses(config(), (text,)))
    except ValueError as error:
        return str(error)
    return ""


@pytest.mark.parametrize(
    "text",
    [
        "10.2.1.1/24",
        "ip:10.2.1.254/24",
        "10.2.1.0/16",
        "10.2.1.0/31",
        "10.2.1.1/31",
        "10.2.1.0/32",
        "10.2.1.255/32",
        "fd00::1/64",
        "fd00::ffff:ffff:ffff:ffff/64",
        "fd00::/127",
        "fd00::1/127",
        "fd00::/128",
    ],
)
def test_valid_host_address_is_accepted_for_an_interface(text: str) -> None:
    assert validation_error(text) == ""


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("10.2.1.0/24", "is the network address; to get any free address in the subnet, use net:10.2.1.0/24"),
        ("10.2.1.4/30", "use net:10.2.1.4/30"),
        ("10.2.1.255/24", "is the broadcast address of its subnet; to get any free address .* net:10.2.1.0/24"),
        ("fd00::/64", "is the subnet-router anycast address; .* net:fd00::/64"),
        ("fd00::4/126", "is the subnet-router anycast address"),
        ("127.0.0.1/8", "is a loopback address"),
        ("127.0.0.1/32", "is a loopback address"),
        ("224.0.0.5/24", "is a multicast address"),
        ("255.255.255.255/32", "is a reserved address"),
        ("0.0.0.0/32", "is an address in 0.0.0.0/8"),
        ("::1/128", "not for containers"),
        ("ff02::1/64", "not for containers"),
        ("10.2.1.5", "has no prefix length"),
        ("10.2.1.300/24", "invalid CIDR address: 10.2.1.300/24"),
        ("foo/24", "invalid CIDR address: foo/24"),
        ("net:10.2.1/24", "invalid CIDR address: 10.2.1/24"),
    ],
)
def test_unusable_or_malformed_address_is_rejected_with_the_reason(text: str, why: str) -> None:
    with pytest.raises(ValueError, match=why):
        check_limits(ATTACHMENT_ID, (), *parse_addresses(config(), (text,)))


def test_network_address_still_parses_so_that_it_can_be_detached() -> None:
    assert [str(cidr) for cidr in parse_addresses(config(), ("10.2.1.0/24",))[1]] == ["10.2.1.0/24"]
