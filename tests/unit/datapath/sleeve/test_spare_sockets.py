"""Tests the pool of sockets that the unprivileged sleeve process gets from the agent."""

import errno
import socket
from collections.abc import Iterator

import pytest

from datapath.sleeve import spare_sockets
from datapath.sleeve.control import Spare
from datapath.sleeve.spare_sockets import POOL_SIZE, SpareSockets


@pytest.fixture(autouse=True)
def host_without_ipv6(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    created = list[socket.socket]()

    def unbound_socket(family: int) -> socket.socket:
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "no IPv6")
        created.append(socket.socket(family, socket.SOCK_DGRAM))
        return created[-1]

    monkeypatch.setattr(spare_sockets, "unbound_socket", unbound_socket)
    yield
    for sock in created:
        sock.close()


def test_sockets_are_requested_only_for_a_supported_family_whose_pool_is_not_full() -> None:
    requests = list[Spare]()
    pool = SpareSockets(requests.append)
    assert pool.take("fd00::1") is None
    pool.replenish()
    assert requests == []
    assert pool.take("192.0.2.1") is not None
    pool.replenish()
    assert requests == [Spare(is_ipv6=False)]


def test_pool_accepts_sockets_up_to_its_size_and_makes_them_non_blocking() -> None:
    pool = SpareSockets(print)
    pool.take("192.0.2.1")
    for _ in range(2):
        pool.add(socket.socket(type=socket.SOCK_DGRAM).detach())
    taken = list(iter(lambda: pool.take("192.0.2.1"), None))
    assert len(taken) == POOL_SIZE
    with taken[0] as received:
        assert not received.getblocking()
