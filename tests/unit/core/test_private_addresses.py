"""Tests which addresses count as private."""

import pytest

from core.private_addresses import LAN_PREFIXES_MAX, is_private, is_private_subnet, lan_prefixes, private_networks

PRIVATE = "10.0.0.0 172.16.0.0 172.31.255.255 192.168.1.1 100.64.0.0 100.127.255.255 169.254.1.1 127.0.0.2 198.19.0.1"
PRIVATE6 = "fc00::1 fd7a:115c:a1e0::1 fe80::1%2 ::1 ::ffff:10.0.0.1"
PUBLIC = "9.255.255.255 11.0.0.0 172.15.0.1 172.32.0.0 100.63.0.1 100.128.0.0 198.20.0.0 192.0.2.1 203.0.113.1 0.0.0.0"
PUBLIC6 = "2001:db8::1 2a00::1 ::ffff:8.8.8.8 ::10.0.0.1 64:ff9b::10.0.0.1 fec0::1 ::"


def test_only_unrouted_ranges_are_private() -> None:
    assert [host for host in f"{PRIVATE} {PRIVATE6}".split() if not is_private(host)] == []
    assert [host for host in (*f"{PUBLIC} {PUBLIC6}".split(), "", "host1") if is_private(host)] == []


def test_further_subnets_count_and_never_overlap() -> None:
    assert is_private("203.0.113.9", ("203.0.113.1/24",))
    assert not is_private("2001:db8::1", ("0.0.0.0/0",))
    assert [str(it) for it in private_networks(("::/0", "0.0.0.0/0", "10.1.0.0/16"))] == ["0.0.0.0/0", "::/0"]


def test_subnet_is_private_only_as_a_whole() -> None:
    assert all(map(is_private_subnet, ("10.32.0.0/12", "fd00::/64")))
    assert not any(map(is_private_subnet, ("10.0.0.0/7", "2001:db8::/64", "203.0.113.0/24")))


@pytest.mark.parametrize(
    ("link", "prefixes"),
    [
        pytest.param("192.168.1.2/24 2001:db8:1::2/64 fe80::2/64 fd00::2/64", "2001:db8:1::/64", id="home"),
        pytest.param("192.168.1.2/24 2001:db8:1::2/128", "2001:db8:1::/64", id="DHCPv6"),
        pytest.param("10.0.0.2/8 2001:db8:1::2/32", "2001:db8:1::/64", id="prefix of a provider"),
        pytest.param("10.0.0.2/8 2001:db8:1::2/112", "2001:db8:1::/112", id="narrow prefix"),
        pytest.param("203.0.113.2/24 10.0.0.2/8 2001:db8:1::2/64", "", id="rented server"),
        pytest.param("2001:db8:1::2/64", "", id="no IPv4"),
        pytest.param("169.254.7.7/16 2001:db8:1::2/64", "", id="self-assigned IPv4"),
        pytest.param("127.0.0.1/8 2001:db8:1::2/128", "", id="loopback"),
    ],
)
def test_global_prefix_is_private_only_on_a_link_with_private_ipv4(link: str, prefixes: str) -> None:
    assert lan_prefixes([["172.17.0.1/16"], link.split()]) == tuple(prefixes.split())


def test_prefixes_are_limited() -> None:
    link = ["10.0.0.2/8", *(f"2001:db8:{number:x}::2/64" for number in range(2 * LAN_PREFIXES_MAX))]
    assert len(lan_prefixes([link])) == LAN_PREFIXES_MAX
