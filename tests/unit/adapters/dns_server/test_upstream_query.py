"""Tests that the DNS server converts IPv6 link-local addresses to socket addresses with a scope ID."""

import socket

import pytest

from adapters.dns_server.upstream_query import Exchange
from adapters.shared.dns.sockets import open_sockets, socket_address

QUERY = b"\x12\x34\1\0\0\1\0\0\0\0\0\0\3web\0\0\1\0\1"


def test_link_local_zone_is_converted_to_a_numeric_scope_id() -> None:
    ifindex = socket.if_nametoindex("lo")
    assert socket_address(("fe80::1%lo", 53)) == ("fe80::1", 53, 0, ifindex)
    assert socket_address(("fe80::1%7", 53)) == ("fe80::1", 53, 0, 7)
    assert socket_address(("192.0.2.1", 53)) == ("192.0.2.1", 53)
    with pytest.raises(OSError, match="No such device"):
        socket_address(("fe80::1%gone", 53))


def test_scoped_ipv6_address_works_for_listeners_and_upstream_queries() -> None:
    udp, tcp = open_sockets(("::1%lo", 0))
    with udp, tcp:
        exchange = Exchange((("::1%lo", udp.getsockname()[1]), False), QUERY, 0, 0)
        with exchange.socket:
            udp.settimeout(5)
            assert udp.recv(512)[2:] == QUERY[2:]
