"""Holds the DNS server's listening sockets, and registers them with epoll while this process serves queries.

The agent opens the sockets, and sends the whole set again whenever it changes. While one DNS server process replaces
another, both processes have the same sockets. This process therefore reads queries only between the calls to `begin`
and `end`, and leaves them to the other process at all other times.
"""

import select
import socket
from collections.abc import Mapping

from core.defaults import DNS_LOOPBACK_ADDRESS, DNS_NO_RECURSION_ADDRESS


class Listeners:
    """The sockets of one worker."""

    def __init__(self, poll: select.epoll) -> None:
        self._poll = poll
        self._is_reading = False
        self._by_name: dict[str, socket.socket] = {}
        self.by_descriptor: dict[int, socket.socket] = {}
        self.names_only: tuple[socket.socket, ...] = ()
        """The sockets at the non-recursive address, where queries for external names are refused."""
        self.for_host: tuple[socket.socket, ...] = ()
        """The sockets for the host's own resolver."""

    def by_name(self) -> Mapping[str, socket.socket]:
        """Return all sockets, for the next agent."""
        return self._by_name

    def replace(self, sockets: dict[str, socket.socket]) -> None:
        """Replace the sockets. An old one closes when its last pending query has been answered."""
        was_reading = self._is_reading
        self.end()
        self._by_name = sockets
        self.by_descriptor = {sock.fileno(): sock for sock in sockets.values()}
        self.names_only = tuple(sock for sock in sockets.values() if sock.getsockname()[0] == DNS_NO_RECURSION_ADDRESS)
        self.for_host = tuple(sock for sock in sockets.values() if sock.getsockname()[0] == DNS_LOOPBACK_ADDRESS)
        if was_reading:
            self.begin()

    def begin(self) -> None:
        """Start reading queries."""
        self._is_reading = True
        for fd in self.by_descriptor:
            self._poll.register(fd, select.EPOLLIN)

    def end(self) -> None:
        """Stop reading queries. The sockets stay open for the remaining responses."""
        if self._is_reading:
            self._is_reading = False
            for fd in self.by_descriptor:
                self._poll.unregister(fd)
