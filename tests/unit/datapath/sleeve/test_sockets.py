"""Tests the sleeve's UDP sockets: addresses, IP versions, and dropped datagrams."""

from __future__ import annotations

import errno
import socket

import pytest

from datapath.sleeve.buffer import Buffer
from datapath.sleeve.sockets import (
    Address,
    Sockets,
    count_overruns,
    family_of,
    open_unconnected,
    receive,
    text_of,
    unbound_socket,
)


def test_datagrams_dropped_because_of_a_full_buffer_are_counted() -> None:
    with (
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as ear,
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as mouth,
    ):
        ear.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8_192)
        ear.bind(("127.0.0.1", 0))
        ear.setblocking(False)
        assert count_overruns(ear) == 0
        for _ in range(100):
            mouth.sendto(bytes(1_000), ear.getsockname())
        heard = 0
        while True:
            try:
                ear.recv(2_000)
            except BlockingIOError:
                break
            heard += 1
        assert 0 < heard < 100
        assert count_overruns(ear) == 100 - heard


def free_port() -> int:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as found:
        found.bind(("", 0))
        return int(found.getsockname()[1])


def heard(source: socket.socket) -> Address:
    source.setblocking(True)
    source.settimeout(5)
    return receive(source, Buffer(2_048), 0)[2]


@pytest.mark.parametrize(("loopback", "headers"), [("127.0.0.1", 28), ("::1", 48)])
def test_ipv4_and_ipv6_have_separate_sockets_and_report_plain_addresses(loopback: str, headers: int) -> None:
    port, far_port = free_port(), free_port()
    strangers = open_unconnected("", port)
    assert [each.family for each in strangers] == [socket.AF_INET, socket.AF_INET6]
    far = Sockets("", far_port, (loopback, port))
    made = far.connect((loopback, port), unbound_socket(family_of(loopback)))
    assert made is not None
    made.send(b"hello")
    here = next(each for each in strangers if each.family == made.family)
    assert heard(here) == (loopback, far_port)
    with open("/sys/class/net/lo/mtu", encoding="ascii") as file:
        assert far.room() == min(int(file.read()), 65_535 + 40 * (":" in loopback)) - headers
    far.close()
    for each in strangers:
        each.close()


def test_worker_bound_to_an_ipv4_address_can_still_connect_over_ipv6() -> None:
    port = free_port()
    (only,) = open_unconnected("127.0.0.1", port)
    assert only.family == socket.AF_INET
    other = Sockets("127.0.0.1", port, ("::1", port))
    assert other.connect(("::1", port), unbound_socket(socket.AF_INET6)) is not None
    other.close()
    only.close()


def test_listen_address_may_be_a_hostname() -> None:
    (only,) = open_unconnected("localhost", free_port())
    assert only.getsockname()[0] == "127.0.0.1"
    only.close()


def test_without_ipv6_there_is_only_an_ipv4_socket(monkeypatch: pytest.MonkeyPatch) -> None:
    make = socket.socket

    def refuse(family: int, *rest: int) -> socket.socket:
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
        return make(family, *rest)

    monkeypatch.setattr(socket, "socket", refuse)
    (only,) = open_unconnected("", free_port())
    assert only.family == socket.AF_INET
    only.close()


def test_addresses_are_formatted_as_host_and_port_with_brackets_for_ipv6() -> None:
    assert text_of(("10.0.0.1", 6783)) == "10.0.0.1:6783"
    assert text_of(("fe80::1%2", 6783)) == "[fe80::1%2]:6783"
