"""Sends one query to one upstream DNS server, over UDP or TCP, and receives the response.

To resist spoofing (RFC 5452), each exchange has a random message ID, and `upstream_sockets.py` gives it a random source
port. Responses that do not match the server, the ID and the question are ignored.
"""

import errno
import os
import select
import socket
from collections.abc import Container

from adapters.dns_server.wire import HEADER_SIZE, RCODE_MASK, TCP_SIZE_MAX, TRUNCATED, failure, question_of
from adapters.shared.dns.sockets import socket_address

Target = tuple[tuple[str, int], bool]
"""A server's address and port, and whether to use TCP."""
MAPPED = "::ffff:"


class Exchange:
    """One query in flight to one server."""

    def __init__(
        self,
        target: Target,
        query: bytes,
        rank: int,
        now_ms: int,
        sock: socket.socket | None = None,
        *,
        ids_in_use: Container[bytes] | None = None,
    ) -> None:
        """Send a query, by default from a new socket. `rank` is the server's index in `resolv.conf`.

        With `ids_in_use`, other exchanges share the UDP socket, and the caller reads it and sets `delivered`.
        Raises: OSError when the server cannot be reached.
        """
        self.target = target
        self.server = server_at(target[0])
        self.delivered: bytes | None = None
        """What has arrived for this exchange on a shared socket."""
        self.is_refused = False
        """The shared socket has reported that the server's port is closed."""
        self.refusals = 0
        """How often it has been repeated because the server's port was closed."""
        self.is_repeated = False
        """It has been sent again from another port."""
        self.rank = rank
        self.sent_ms = now_ms
        self.id = os.urandom(2)
        while self.id in (ids_in_use or ()):
            self.id = os.urandom(2)
        self._query = query
        self._question = question_of(query).lower()
        self._received = bytearray()
        message = self.id + query[2:]
        self._server, self.is_tcp = target
        self._unsent = len(message).to_bytes(2) + message if self.is_tcp else b""
        family = socket.AF_INET6 if ":" in self._server[0] else socket.AF_INET
        kind = socket.SOCK_STREAM if self.is_tcp else socket.SOCK_DGRAM
        self.socket = sock or socket.socket(family, kind | socket.SOCK_NONBLOCK)
        try:
            self._send(message, is_shared=ids_in_use is not None)
        except OSError:
            if sock is None:
                self.socket.close()
            raise

    def _send(self, message: bytes, *, is_shared: bool) -> None:
        if is_shared:
            self.send_on_shared_socket()
            return
        code = self.socket.connect_ex(address_for(self.socket, self._server))
        if code not in (0, errno.EINPROGRESS):
            raise OSError(code, os.strerror(code))
        if not self.is_tcp:
            self.socket.send(message)

    def send_on_shared_socket(self) -> None:
        """Send the query, or repeat it. Raises: OSError."""
        message, address = self.id + self._query[2:], address_for(self.socket, self._server)
        try:
            self.socket.sendto(message, address)
        except OSError:
            # The first call after an ICMP error only reports that error, which may concern another server.
            self.socket.sendto(message, address)

    @property
    def events(self) -> int:
        """The events for which epoll must wait."""
        return select.EPOLLOUT if self._unsent else select.EPOLLIN

    def handle(self, events: int) -> bytes:
        """Handle an epoll event; return the response, or nothing if it is incomplete.

        Raises: OSError if the exchange has failed.
        """
        try:
            message = self._advance_tcp(events) if self.is_tcp else self._receive_udp()
        except BlockingIOError:
            return b""
        if not message:
            return b""
        if message[4:6] == b"\0\0" and message[2] & TRUNCATED:
            # Clients ignore a response without their question, and so would not retry over TCP.
            return self._query[:2] + message[2:4] + failure(self._query, 0)[4:]
        return message

    def _receive_udp(self) -> bytes:
        if self.is_refused:
            raise ConnectionRefusedError
        message = self.socket.recv(TCP_SIZE_MAX) if self.delivered is None else self.delivered
        return message if self._is_response(message) else b""

    def _advance_tcp(self, events: int) -> bytes:
        if self._unsent:
            if events & (select.EPOLLERR | select.EPOLLHUP):
                code = self.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) or errno.ECONNRESET
                raise OSError(code, os.strerror(code))
            self._unsent = self._unsent[self.socket.send(self._unsent) :]
            return b""
        data = self.socket.recv(TCP_SIZE_MAX)
        if not data:
            raise ConnectionError("connection closed before the response")
        self._received += data
        size = int.from_bytes(self._received[:2])
        if len(self._received) < 2 + size or len(self._received) < 2:
            return b""
        message = bytes(self._received[2 : 2 + size])
        if not self._is_response(message):
            raise ConnectionError("the response does not match the query")
        return message

    def _is_response(self, message: bytes) -> bool:
        if len(message) < HEADER_SIZE or message[:2] != self.id or not message[2] & 0x80:
            return False
        if message[4:6] == b"\0\0":
            # A server may omit the question from an error, or from a truncated response.
            return bool(message[3] & RCODE_MASK or message[2] & TRUNCATED)
        return question_of(message).lower() == self._question


def server_at(address: tuple[str, int]) -> tuple[str, int]:
    """Return a socket address in a form that can be compared across address families."""
    return address[0].removeprefix(MAPPED).partition("%")[0], address[1]


def address_for(sock: socket.socket, server: tuple[str, int]) -> tuple[str, int] | tuple[str, int, int, int]:
    """Return a server's address in the family of a socket. Raises: OSError."""
    host, port = server
    return (MAPPED + host, port) if sock.family == socket.AF_INET6 and ":" not in host else socket_address(server)
