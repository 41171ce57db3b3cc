"""Tests the numeric IDs that represent underlay addresses in eBPF maps. Dictionaries stand in for the maps."""

import socket

import pytest

from datapath.bpf import syscall, underlay_addresses
from datapath.bpf.underlay_addresses import UnderlayAddresses

NUMBERS, ADDRESSES = 1, 2
MAPS = {"ipv6_numbers": NUMBERS, "ipv6_addresses": ADDRESSES}


@pytest.fixture
def kernel(monkeypatch: pytest.MonkeyPatch) -> dict[int, dict[bytes, bytes]]:
    maps: dict[int, dict[bytes, bytes]] = {NUMBERS: {}, ADDRESSES: {}}
    monkeypatch.setattr(syscall, "map_update", lambda fd, key, value: maps[fd].__setitem__(key, value))
    monkeypatch.setattr(syscall, "map_delete", lambda fd, key: maps[fd].pop(key, None) is not None)
    return maps


def test_ipv4_address_is_its_own_id_and_needs_no_map_entry(kernel: dict[int, dict[bytes, bytes]]) -> None:
    addresses = UnderlayAddresses(MAPS, (), "")
    assert addresses.number("192.0.2.1") == 0xC0000201
    assert addresses.text(0xC0000201) == "192.0.2.1"
    assert kernel == {NUMBERS: {}, ADDRESSES: {}}


def test_restarted_agent_recovers_ipv6_address_ids_from_the_maps(kernel: dict[int, dict[bytes, bytes]]) -> None:
    number = UnderlayAddresses(MAPS, (), "").number("2001:db8::1")
    restarted = UnderlayAddresses(MAPS, kernel[ADDRESSES].items(), "")
    assert restarted.text(number) == "2001:db8::1"
    assert restarted.number("2001:db8::1") == number
    assert kernel[NUMBERS] == {socket.inet_pton(socket.AF_INET6, "2001:db8::1"): number.to_bytes(4, "little")}


def test_forgotten_address_is_deleted_from_the_maps_and_later_gets_the_same_id(
    kernel: dict[int, dict[bytes, bytes]],
) -> None:
    addresses = UnderlayAddresses(MAPS, (), "")
    number = addresses.number("2001:db8::1")
    addresses.forget("2001:db8::1")
    assert kernel == {NUMBERS: {}, ADDRESSES: {}}
    assert addresses.number("2001:db8::1") == number


def test_addresses_with_colliding_hashes_get_different_ids(
    kernel: dict[int, dict[bytes, bytes]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(underlay_addresses, "HASH_MASK", 3)
    addresses = UnderlayAddresses(MAPS, (), "")
    numbers = [addresses.number(f"2001:db8::{index}") for index in range(3)]
    assert sorted(numbers) == [0xE0000001, 0xE0000002, 0xE0000003], "224.0.0.0 itself is never assigned"
    assert [addresses.text(number) for number in numbers] == [f"2001:db8::{index}" for index in range(3)]


@pytest.mark.parametrize(
    ("listen_address", "ipv4", "ipv6"),
    [
        ("192.0.2.1", "010200c0", ""),
        ("fd00::1", "", "fd00".ljust(31, "0") + "1"),
        ("127.0.0.1", "", ""),
        ("::1", "", ""),
    ],
)
def test_listen_address_is_the_first_source_unless_it_is_loopback(
    kernel: dict[int, dict[bytes, bytes]], listen_address: str, ipv4: str, ipv6: str
) -> None:
    addresses = UnderlayAddresses(MAPS, (), listen_address)
    addresses.number("2001:db8::1")
    (ends,) = kernel[ADDRESSES].values()
    assert (addresses.first_ipv4_source.hex(), ends[16:].hex()) == (ipv4.ljust(8, "0"), ipv6.ljust(32, "0"))
