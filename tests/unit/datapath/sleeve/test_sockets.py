"""Tests the sleeve's UDP sockets: addresses, IP versions, and dropped datagrams."""

import errno
import socket

import pytest

from datapath.sleeve.buffer import Buffer
from datapath.sleeve.sockets import (
    Address,
    Sockets,
    count_overruns,
    family_of,
    open_socket,
    open_unconnected,
    receive,
    report_local_addresses,
    text_of,
    unbound_socket,
)
from tests.support.marks import NEEDS_PRIVILEGES


def test_datagrams_dropped_because_of_a_full_buffer_are_counted() -> None:
    with (
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as receiver,
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender,
    ):
        receiver.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8_192)
        receiver.bind(("127.0.0.1", 0))
        receiver.setblocking(False)
        assert count_overruns(receiver) == 0
        for _ in range(100):
            sender.sendto(bytes(1_000), receiver.getsockname())
        received = 0
        while True:
            try:
                receiver.recv(2_000)
            except BlockingIOError:
                break
            received += 1
        assert 0 < received < 100
        assert count_overruns(receiver) == 100 - received


def free_port() -> int:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind(("", 0))
        return int(sock.getsockname()[1])


def source_address(source: socket.socket) -> Address:
    source.setblocking(True)
    source.settimeout(5)
    return receive(source, Buffer(2_048), 0)[2]


@pytest.mark.parametrize(("loopback", "headers"), [("127.0.0.1", 28), ("::1", 48)])
@NEEDS_PRIVILEGES
def test_ipv4_and_ipv6_have_separate_sockets_and_report_plain_addresses(loopback: str, headers: int) -> None:
    port, remote_port = free_port(), free_port()
    unconnected = open_unconnected("", port)
    assert [sock.family for sock in unconnected] == [socket.AF_INET, socket.AF_INET6]
    remote = Sockets("", remote_port, (loopback, port))
    connected = remote.connect((loopback, port), unbound_socket(family_of(loopback)))
    assert connected is not None
    connected.send(b"hello")
    listener = next(sock for sock in unconnected if sock.family == connected.family)
    assert source_address(listener) == (loopback, remote_port)
    with open("/sys/class/net/lo/mtu", encoding="ascii") as file:
        assert remote.room() == min(int(file.read()), 65_535 + 40 * (":" in loopback)) - headers
    remote.close()
    for sock in unconnected:
        sock.close()


@NEEDS_PRIVILEGES
def test_worker_bound_to_an_ipv4_address_can_still_connect_over_ipv6() -> None:
    port = free_port()
    (sock,) = open_unconnected("127.0.0.1", port)
    assert sock.family == socket.AF_INET
    other = Sockets("127.0.0.1", port, ("::1", port))
    assert other.connect(("::1", port), unbound_socket(socket.AF_INET6)) is not None
    other.close()
    sock.close()


@pytest.mark.parametrize("dialled", ["127.0.0.7", "::1"])
@NEEDS_PRIVILEGES
def test_unconnected_socket_reports_the_local_address_of_a_datagram(dialled: str) -> None:
    port, family = free_port(), family_of(dialled)
    with (
        open_socket("::" if ":" in dialled else "0.0.0.0", port) as listener,
        socket.socket(family, socket.SOCK_DGRAM) as client,
    ):
        report_local_addresses(listener)
        listener.settimeout(5)
        client.sendto(b"hello", (dialled, port))
        assert receive(listener, Buffer(2_048), 0)[3] == dialled


@pytest.mark.parametrize(("local", "source"), [("127.0.0.7", "127.0.0.7"), ("192.0.2.7", "127.0.0.1")])
@NEEDS_PRIVILEGES
def test_socket_sends_from_the_given_address_unless_the_host_has_lost_it(local: str, source: str) -> None:
    remote = ("127.0.0.1", free_port())
    endpoint = Sockets("", free_port(), remote)
    assert endpoint.connect(remote, unbound_socket(socket.AF_INET), local) is not None
    assert endpoint.local == source
    endpoint.close()


@NEEDS_PRIVILEGES
def test_listen_address_may_be_a_hostname() -> None:
    (sock,) = open_unconnected("localhost", free_port())
    assert sock.getsockname()[0] == "127.0.0.1"
    sock.close()


@NEEDS_PRIVILEGES
def test_without_ipv6_there_is_only_an_ipv4_socket(monkeypatch: pytest.MonkeyPatch) -> None:
    real_socket = socket.socket

    def refuse(family: int, *rest: int) -> socket.socket:
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
        return real_socket(family, *rest)

    monkeypatch.setattr(socket, "socket", refuse)
    (sock,) = open_unconnected("", free_port())
    assert sock.family == socket.AF_INET
    sock.close()


def test_addresses_are_formatted_as_host_and_port_with_brackets_for_ipv6() -> None:
    assert text_of(("10.0.0.1", 6783)) == "10.0.0.1:6783"
    assert text_of(("fe80::1%2", 6783)) == "[fe80::1%2]:6783"
