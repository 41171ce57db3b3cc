"""Tests that the fixed addresses of the DNS server fit the route that containers get to them."""

import ipaddress

from core.defaults.dns import DNS_NO_RECURSION_ADDRESS, DNS_SERVER, DNS_SERVER_SUBNET


def test_route_to_the_dns_server_is_link_local_and_covers_both_of_its_addresses() -> None:
    subnet = ipaddress.ip_network(DNS_SERVER_SUBNET)
    assert subnet.is_link_local
    assert {DNS_SERVER, DNS_NO_RECURSION_ADDRESS} <= set(map(str, subnet.hosts()))
