"""Tests that a DNS server process reads its sockets only while it serves, because another process may share them."""

import select
import socket

from adapters.dns_server.listeners import Listeners


def test_only_the_current_sockets_are_polled_and_only_between_begin_and_end() -> None:
    old, new = socket.socketpair(type=socket.SOCK_DGRAM)
    with select.epoll() as poll, old, new:
        for number, sock in enumerate((old, new)):
            # An abstract address, because listeners are expected to have one.
            sock.bind("")
            sock.send(b"query %d" % number)
        listeners = Listeners(poll)
        listeners.replace({"udp": old})
        assert poll.poll(0) == []
        listeners.begin()
        assert poll.poll(0) == [(old.fileno(), select.EPOLLIN)]
        listeners.replace({"udp": new})
        assert poll.poll(0) == [(new.fileno(), select.EPOLLIN)]
        listeners.end()
        listeners.end()
        assert poll.poll(0) == []
        assert new.recv(100) == b"query 0", "the query is left for the other process"
