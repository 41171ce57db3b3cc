"""Tests the parsers of the values of launch options."""

import pytest

from adapters.shared.options.values import SettingsError, listen_address, network_range, peer_name, seed_mode
from core.config import SeedMode


def test_peer_names_are_parsed_as_full_or_abbreviated_mac_addresses() -> None:
    assert peer_name("7E:21:4a:70:2f:5") == "7e:21:4a:70:2f:05"
    assert peer_name("::1") == "00:00:00:00:00:01"
    assert peer_name("2::1:2") == "02:00:00:00:01:02"
    for text in ("", "1", "1:2:3:4:5:6:7", "g::1", "::123"):
        with pytest.raises(SettingsError):
            peer_name(text)


def test_ipalloc_init_parses_a_seed_list_and_a_consensus_count() -> None:
    assert seed_mode("seed=::1,::2") == SeedMode("seed", (peer_name("::1"), peer_name("::2")))
    assert seed_mode("consensus=3") == SeedMode("consensus", (), 3)


@pytest.mark.parametrize(
    ("text", "expected"),
    [("10.0.0.1", ("10.0.0.1", 53)), ("fd00::1", ("fd00::1", 53)), ("[fd00::1]:5", ("fd00::1", 5))],
)
def test_dns_listen_address_may_be_ipv4_or_ipv6_with_an_optional_port(text: str, expected: tuple[str, int]) -> None:
    assert listen_address(text) == expected


@pytest.mark.parametrize(
    ("text", "why"),
    [("fd00::/64", "IPv4"), ("10.48.0.0/23", "no room"), ("224.0.0.0/12", "reserved"), ("64.0.0.0/2", "reserved")],
)
def test_unusable_network_range_is_rejected(text: str, why: str) -> None:
    with pytest.raises(SettingsError, match=why):
        network_range(text)
