"""Tests how the DNS server's sockets are opened and named."""

import errno
import socket

import pytest

from adapters.shared.dns.sockets import open_sockets, socket_address, socket_names


def test_names_keep_the_format_under_which_earlier_versions_hand_over_sockets() -> None:
    assert socket_names(("172.17.0.1", 53)) == ("udp 172.17.0.1:53", "tcp 172.17.0.1:53")
    assert socket_names(("fd00::1", 53))[0] == "udp [fd00::1]:53"


def test_udp_port_is_released_if_the_tcp_port_is_in_use() -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        with pytest.raises(OSError, match="Address already in use") as error:
            open_sockets(other.getsockname())
        # The traceback keeps the function's variables alive, so a socket that it had not closed would still be bound.
        assert error.traceback[-1].locals["udp"].fileno() == -1


def test_zone_becomes_an_interface_index_and_a_missing_interface_has_an_errno() -> None:
    assert socket_address(("fe80::1%lo", 53)) == ("fe80::1", 53, 0, socket.if_nametoindex("lo"))
    assert socket_address(("fe80::1%7", 53)) == ("fe80::1", 53, 0, 7)
    with pytest.raises(OSError, match=rf"Errno {errno.ENODEV}\]"):
        socket_address(("fe80::1%nowhere0", 53))
