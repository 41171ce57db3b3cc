"""Tests the names and addresses of simulated hosts."""

import ipaddress

from sim.world.names import SECOND_NAMES, address_of, nat_address_of, peer_name


def test_peer_names_are_distinct_and_sort_like_the_hosts() -> None:
    names = [peer_name(index) for index in (*range(4_096), SECOND_NAMES)]
    assert names == sorted(set(names))
    assert {len(name) for name in names} == {17}


def test_hosts_and_nats_of_the_largest_network_have_distinct_valid_addresses() -> None:
    addresses = {ipaddress.ip_address(of(index)) for index in range(4_096) for of in (address_of, nat_address_of)}
    assert len(addresses) == 2 * 4_096
