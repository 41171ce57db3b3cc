"""Provides the sockets over which `upstream.py` forwards queries: the host's, or those in a container's namespace."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import select
import socket
from collections.abc import Sequence

from adapters.dns_server.upstream_query import Exchange, Target

_LIBRARY = ctypes.CDLL(None)
_AF_UNSPEC = bytes(16)


class HostSockets:
    """Opens one socket for each exchange, so that the kernel picks a random source port (RFC 5452)."""

    def __init__(self, poll: select.epoll) -> None:
        self._poll = poll
        self._by_descriptor: dict[int, Exchange] = {}

    def begin(self, target: Target, query: bytes, rank: int, now_ms: int) -> Exchange:
        """Send a query. Raises: OSError if the server cannot be reached."""
        return self._watch(Exchange(target, query, rank, now_ms))

    def exchange_at(self, fd: int) -> Exchange | None:
        """Return the exchange that an epoll event concerns."""
        return self._by_descriptor.get(fd)

    def end(self, exchange: Exchange) -> None:
        """Stop waiting for a response."""
        del self._by_descriptor[exchange.socket.fileno()]
        self._poll.unregister(exchange.socket)
        self._release(exchange.socket)

    def _watch(self, exchange: Exchange) -> Exchange:
        self._poll.register(exchange.socket, exchange.events)
        self._by_descriptor[exchange.socket.fileno()] = exchange
        return exchange

    def _release(self, sock: socket.socket) -> None:
        sock.close()


class ContainerSockets(HostSockets):
    """Reuses the few sockets that the agent has opened in a container's namespace, which this process cannot enter.

    A TCP socket is disconnected after each exchange. All UDP exchanges share one socket, and are told apart by their
    message IDs; it gets a new random port whenever it is idle.
    """

    def __init__(self, poll: select.epoll, udp: socket.socket, tcp: Sequence[socket.socket]) -> None:
        super().__init__(poll)
        self._udp = udp
        self._idle = list(tcp)
        self._by_id: dict[bytes, Exchange] = {}
        poll.register(udp, select.EPOLLIN)

    def begin(self, target: Target, query: bytes, rank: int, now_ms: int) -> Exchange:
        """Send a query. Raises: OSError if the server cannot be reached, or no socket is free."""
        _, is_tcp = target
        if not is_tcp:
            exchange = Exchange(target, query, rank, now_ms, self._udp, ids_in_use=self._by_id)
            self._by_id[exchange.id] = exchange
            return exchange
        if not self._idle:
            raise OSError(errno.EBUSY, os.strerror(errno.EBUSY))
        sock = self._idle.pop()
        try:
            return self._watch(Exchange(target, query, rank, now_ms, sock))
        except OSError:
            self._release(sock)
            raise

    def exchange_at(self, fd: int) -> Exchange | None:
        """Return the exchange that an epoll event concerns. A datagram that concerns none is discarded."""
        if fd != self._udp.fileno():
            return super().exchange_at(fd)
        with contextlib.suppress(OSError):
            message_id, source = self._udp.recvfrom(2, socket.MSG_PEEK)
            exchange = self._by_id.get(message_id)
            if exchange is not None and exchange.is_server(source):
                return exchange
            self._udp.recv(1)
        return None

    def end(self, exchange: Exchange) -> None:
        """Stop waiting for a response."""
        if exchange.socket is not self._udp:
            super().end(exchange)
            return
        del self._by_id[exchange.id]
        if not self._by_id:
            _disconnect(self._udp)

    def _release(self, sock: socket.socket) -> None:
        _disconnect(sock)
        self._idle.append(sock)


def _disconnect(sock: socket.socket) -> None:
    """Dissolve a socket's connection, release its port and clear its error. Source: connect(2)."""
    _LIBRARY.connect(sock.fileno(), _AF_UNSPEC, len(_AF_UNSPEC))
    sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
