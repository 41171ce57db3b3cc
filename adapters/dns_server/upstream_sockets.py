"""Provides the sockets over which `upstream.py` forwards queries: the host's, or those in a container's namespace."""

import contextlib
import ctypes
import errno
import os
import select
import socket
import sys
from collections.abc import Iterable, Iterator, Sequence

from adapters.dns_server.upstream_query import Exchange, Target, server_at
from adapters.dns_server.wire import TCP_SIZE_MAX

_LIBRARY = ctypes.CDLL(None)
_AF_UNSPEC = bytes(16)
_IP_RECVERR, _IPV6_RECVERR = 11, 25
_ERROR_SIZE = 128
"""Room for `struct sock_extended_err`, which begins with the error number, and the address that follows it."""
READS_MAX = 256
"""The datagrams or errors read per event. More than a batch of queries, so that responses do not pile up."""
REFUSALS_MAX = 4
"""Repetitions of a refused query. After Docker's restart, ten queries per second leave about 1 % of the ports stale."""


class HostSockets:
    """Opens one socket for each exchange, so that the kernel picks a random source port (RFC 5452)."""

    def __init__(self, poll: select.epoll) -> None:
        self._poll = poll
        self._by_descriptor: dict[int, Exchange] = {}

    @property
    def has_tcp_socket(self) -> bool:
        """Whether another TCP exchange can begin."""
        return True

    @property
    def unshared(self) -> Iterable[Exchange]:
        """The exchanges that have a socket to themselves."""
        return self._by_descriptor.values()

    def begin(self, target: Target, query: bytes, rank: int, now_ms: int) -> Exchange:
        """Send a query. Raises: OSError if the server cannot be reached."""
        return self._watch(Exchange(target, query, rank, now_ms))

    def exchanges_at(self, fd: int, events: int) -> Iterator[Exchange]:
        """Yield the exchanges that an epoll event concerns. The caller handles each before it takes the next."""
        if fd in self._by_descriptor:
            yield self._by_descriptor[fd]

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

    While the port stays, conntrack keeps the flow's first NAT decision, such as the port of an embedded DNS server that
    Docker has since replaced. A broken flow must therefore not keep the socket busy: if a server's port is closed, all
    its exchanges fail after a few more attempts, and if a server is silent for a whole timeout, the pending
    queries move to a new port.
    """

    def __init__(self, poll: select.epoll, udp: socket.socket, tcp: Sequence[socket.socket]) -> None:
        super().__init__(poll)
        self._udp = udp
        self._idle = list(tcp)
        self._by_id: dict[bytes, Exchange] = {}
        self._unconfirmed: dict[tuple[str, int], Exchange] = {}
        """By server: the first exchange that was begun from this port since anything arrived from that server."""
        # Without these options, an unconnected socket does not report ICMP errors.
        udp.setsockopt(socket.IPPROTO_IP, _IP_RECVERR, 1)
        if udp.family == socket.AF_INET6:
            udp.setsockopt(socket.IPPROTO_IPV6, _IPV6_RECVERR, 1)
        poll.register(udp, select.EPOLLIN)

    @property
    def has_tcp_socket(self) -> bool:
        """Whether another TCP exchange can begin."""
        return bool(self._idle)

    def begin(self, target: Target, query: bytes, rank: int, now_ms: int) -> Exchange:
        """Send a query. Raises: OSError if the server cannot be reached, or no socket is free."""
        _, is_tcp = target
        if not is_tcp:
            exchange = Exchange(target, query, rank, now_ms, self._udp, ids_in_use=self._by_id)
            self._by_id[exchange.id] = exchange
            self._unconfirmed.setdefault(exchange.server, exchange)
            return exchange
        if not self._idle:
            raise OSError(errno.EBUSY, os.strerror(errno.EBUSY))
        sock = self._idle.pop()
        try:
            return self._watch(Exchange(target, query, rank, now_ms, sock))
        except OSError:
            self._release(sock)
            raise

    def exchanges_at(self, fd: int, events: int) -> Iterator[Exchange]:
        """Yield the exchanges that an epoll event concerns. A datagram that concerns none is discarded."""
        if fd != self._udp.fileno():
            yield from super().exchanges_at(fd, events)
            return
        refusing = self._read_errors() if events & select.EPOLLERR else []
        for _ in range(READS_MAX):
            try:
                message, source = self._udp.recvfrom(TCP_SIZE_MAX)
            except OSError:
                # Nothing is left, or an ICMP error has arrived, which epoll reports next.
                break
            self._unconfirmed.pop(server := server_at(source), None)
            if (exchange := self._by_id.get(message[:2])) and exchange.server == server:
                exchange.delivered = message
                yield exchange
        for server in refusing:
            if self._repeat_refused(server):
                continue
            self._unconfirmed.pop(server, None)
            for exchange in tuple(self._by_id.values()):
                if exchange.server == server and self._by_id.get(exchange.id) is exchange:
                    exchange.is_refused = True
                    yield exchange

    def end(self, exchange: Exchange) -> None:
        """Stop waiting for a response."""
        if exchange.socket is not self._udp:
            super().end(exchange)
            return
        del self._by_id[exchange.id]
        if not self._by_id or self._unconfirmed.get(exchange.server) is exchange:
            self._change_port()

    def _read_errors(self) -> list[tuple[str, int]]:
        """Empty the socket's error queue; return the servers whose port is closed. Source: ip(7), `IP_RECVERR`."""
        servers = []
        with contextlib.suppress(BlockingIOError):
            for _ in range(READS_MAX):
                _, details, _, destination = self._udp.recvmsg(0, _ERROR_SIZE, socket.MSG_ERRQUEUE)
                if any(int.from_bytes(data[:4], sys.byteorder) == errno.ECONNREFUSED for _, _, data in details):
                    servers.append(server_at(destination))
        return list(dict.fromkeys(servers))

    def _repeat_refused(self, server: tuple[str, int]) -> bool:
        """Repeat a server's queries from a new port, and return whether that was done.

        A random port can match an earlier flow that conntrack still translates to a closed port. Queries to other
        servers would lose their responses if the port changed, so none may be pending.
        """
        if any(it.server != server or it.refusals >= REFUSALS_MAX for it in self._by_id.values()):
            return False
        for exchange in self._by_id.values():
            exchange.refusals += 1
        self._change_port()
        return True

    def _change_port(self) -> None:
        _disconnect(self._udp)
        self._unconfirmed.clear()
        for exchange in self._by_id.values():
            exchange.is_repeated = True
            # If the server has become unreachable, the exchange times out.
            with contextlib.suppress(OSError):
                exchange.send_on_shared_socket()

    def _release(self, sock: socket.socket) -> None:
        _disconnect(sock)
        self._idle.append(sock)


def _disconnect(sock: socket.socket) -> None:
    """Dissolve a socket's connection, release its port and clear its error. Source: connect(2)."""
    _LIBRARY.connect(sock.fileno(), _AF_UNSPEC, len(_AF_UNSPEC))
    sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
