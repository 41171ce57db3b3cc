"""The sockets on which the worker receives queries. The agent opens them, and sends all whenever one changes.

The worker reads from them only between `begin` and `end`. Before and after, another worker may do so.
"""

from __future__ import annotations

import select
import socket
from collections.abc import Mapping

from core.defaults import DNS_NO_RECURSION_ADDRESS


class Listeners:
    """The sockets of one worker."""

    def __init__(self, poll: select.epoll) -> None:
        self._poll = poll
        self._is_reading = False
        self._by_name: dict[str, socket.socket] = {}
        self.by_descriptor: dict[int, socket.socket] = {}
        self.names_only: tuple[socket.socket, ...] = ()
        """Those at the address that refuses foreign names."""

    def by_name(self) -> Mapping[str, socket.socket]:
        """Return all sockets, for the next agent."""
        return self._by_name

    def replace(self, sockets: dict[str, socket.socket]) -> None:
        """Use these sockets from now on. A former one closes when the last open query on it is answered."""
        was_reading = self._is_reading
        self.end()
        self._by_name = sockets
        self.by_descriptor = {one.fileno(): one for one in sockets.values()}
        self.names_only = tuple(one for one in sockets.values() if one.getsockname()[0] == DNS_NO_RECURSION_ADDRESS)
        if was_reading:
            self.begin()

    def begin(self) -> None:
        """Start to read queries."""
        self._is_reading = True
        for fd in self.by_descriptor:
            self._poll.register(fd, select.EPOLLIN)

    def end(self) -> None:
        """Stop reading queries. The sockets stay open, because the remaining answers are sent on them."""
        if self._is_reading:
            self._is_reading = False
            for fd in self.by_descriptor:
                self._poll.unregister(fd)
