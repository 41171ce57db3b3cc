"""Tests that the DNS server converts IPv6 link-local addresses to socket addresses with a scope ID."""

from __future__ import annotations

import socket

import pytest

from adapters.dns_server.upstream_query import Exchange
from adapters.shared.dns.sockets import open_sockets, socket_address

QUERY = b"\x12\x34\1\0\0\1\0\0\0\0\0\0\3web\0\0\1\0\1"


def test_the_interface_of_a_link_local_address_is_given_by_its_number() -> None:
    number = socket.if_nametoindex("lo")
    assert socket_address(("fe80::1%lo", 53)) == ("fe80::1", 53, 0, number)
    assert socket_address(("fe80::1%7", 53)) == ("fe80::1", 53, 0, 7)
    assert socket_address(("192.0.2.1", 53)) == ("192.0.2.1", 53)
    with pytest.raises(OSError, match="No such device"):
        socket_address(("fe80::1%gone", 53))


def test_such_addresses_are_listened_to_and_asked() -> None:
    udp, tcp = open_sockets(("::1%lo", 0))
    with udp, tcp:
        exchange = Exchange((("::1%lo", udp.getsockname()[1]), False), QUERY, 0, 0)
        with exchange.socket:
            udp.settimeout(5)
            assert udp.recv(512)[2:] == QUERY[2:]
