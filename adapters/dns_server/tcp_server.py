"""Serves DNS over TCP, with length-prefixed and pipelined messages (RFC 7766).

The event loop (`worker.py`) passes epoll events to `accept` and `handle`, and `TcpClients` calls back with each query.
No client can block the others. A client that sends no complete query for `IDLE_MS` is disconnected, and at the
connection limit, the least recently active one is. Reading pauses while a client does not read its responses
(backpressure).
"""

import contextlib
import select
import socket
from collections import OrderedDict
from collections.abc import Callable

from adapters.dns_server.held_queries import Resolve
from adapters.dns_server.wire import TCP_SIZE_MAX

CLIENTS_MAX = 1_000
"""Maximum concurrent connections. A thousand take about 2 MB."""
IDLE_MS = 10_000
"""Time allowed between complete queries. Resolvers send a query at once, or open a new connection later."""
QUERY_SIZE_MAX = 4_096
"""Bytes. A query with all possible parts has less than 600."""
READ_SIZE = 4_096
"""The read size, in bytes: about 100 queries."""
UNSENT_MAX = 64 * 1024
"""Bytes of responses that may be queued for a client before reading pauses."""
WAITING_MAX = 64
"""Forwarded queries that one client may have pending before reading pauses."""
ACCEPTS_MAX = 64
"""The maximum number of connections accepted per event, for fairness."""


class TcpClient:
    """One connection of a client."""

    is_tcp = True

    def __init__(
        self, clients: TcpClients, connection: socket.socket, address: str, resolve: Resolve, now_ms: int
    ) -> None:
        self.address = address
        self.resolve = resolve
        self.connection = connection
        self.fd = connection.fileno()
        self.is_open = True
        self.active_ms = now_ms
        self.received = bytearray()
        self.unsent = bytearray()
        self.waiting = 0
        """The number of queries whose response is pending."""
        self.has_sent_all = False
        """The client has closed its half of the connection, but still awaits responses."""
        self.is_busy = False
        """Set while this client's queries are being processed, to prevent re-entry."""
        self._clients = clients

    def reply(self, message: bytes) -> None:
        """Send a deferred response. Does nothing if the client has disconnected."""
        self.waiting -= 1
        self._clients.answered(self, message)


class TcpClients:
    """All TCP clients of the DNS server."""

    def __init__(self, poll: select.epoll, now_ms: Callable[[], int]) -> None:
        self._poll = poll
        self._now_ms = now_ms
        self._clients: OrderedDict[int, TcpClient] = OrderedDict()

    def __len__(self) -> int:
        return len(self._clients)

    def accept(self, listener: socket.socket, resolve: Resolve) -> None:
        """Accept pending connections, whose queries go to `resolve`."""
        for _ in range(ACCEPTS_MAX):
            if len(self._clients) >= CLIENTS_MAX:
                self._close_oldest()
            try:
                connection, source = listener.accept()
            except BlockingIOError:
                return
            except OSError:
                # The client has disconnected already, or there are too many open files.
                self._close_oldest()
                return
            connection.setblocking(False)
            with contextlib.suppress(OSError):
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._clients[connection.fileno()] = TcpClient(self, connection, source[0], resolve, self._now_ms())
            self._poll.register(connection, select.EPOLLIN)

    def handle(self, fd: int, events: int) -> bool:
        """Handle an epoll event; return False if the descriptor is not one of a TCP client."""
        client = self._clients.get(fd)
        if client is None:
            return False
        try:
            if events & select.EPOLLOUT:
                self._advance(client)
            else:
                self._read(client)
        except OSError:
            self._close(client)
        return True

    def answered(self, client: TcpClient, message: bytes) -> None:
        """Send the response to a held or forwarded query."""
        if not client.is_open:
            return
        self._record_activity(client)
        _queue(client, message)
        if not client.is_busy:
            try:
                self._advance(client)
            except OSError:
                self._close(client)

    def expire(self) -> None:
        """Disconnect idle clients. A client with a pending query is not idle."""
        now_ms = self._now_ms()
        for client in list(self._clients.values()):
            if now_ms - client.active_ms < IDLE_MS:
                return
            if client.waiting:
                self._record_activity(client)
            else:
                self._close(client)

    def _read(self, client: TcpClient) -> None:
        try:
            data = client.connection.recv(READ_SIZE)
        except BlockingIOError:
            return
        if not data:
            if client.has_sent_all or not client.waiting:
                raise ConnectionError("closed")
            client.has_sent_all = True
        client.received += data
        self._advance(client)

    def _advance(self, client: TcpClient) -> None:
        """Process complete queries and send responses within the limits, then update the epoll mask.

        Raises: OSError.
        """
        while True:
            is_paused = not self._answer_all(client)
            if not client.is_open:
                return
            if client.unsent:
                with contextlib.suppress(BlockingIOError):
                    del client.unsent[: client.connection.send(client.unsent)]
            if client.unsent or not is_paused or client.waiting >= WAITING_MAX:
                break
        is_paused = is_paused or (client.has_sent_all and client.waiting > 0)
        mask = select.EPOLLOUT if client.unsent else 0 if is_paused else select.EPOLLIN
        self._poll.modify(client.connection, mask)

    def _answer_all(self, client: TcpClient) -> bool:
        """Answer complete queries until a limit is reached; return whether none is left. Raises: ConnectionError."""
        received, at = client.received, 0
        client.is_busy = True
        is_drained = False
        while client.is_open and client.waiting < WAITING_MAX and len(client.unsent) < UNSENT_MAX:
            size = int.from_bytes(received[at : at + 2])
            if size > QUERY_SIZE_MAX:
                raise ConnectionError("query too long")
            is_drained = len(received) - at < 2 + size or len(received) - at < 2
            if is_drained:
                break
            query = bytes(received[at + 2 : at + 2 + size])
            at += 2 + size
            client.waiting += 1
            answer = client.resolve(query, client)
            if answer is not None:
                client.waiting -= 1
                _queue(client, answer)
        client.is_busy = False
        if at and client.is_open:
            self._record_activity(client)
            del received[:at]
        return is_drained

    def _record_activity(self, client: TcpClient) -> None:
        client.active_ms = self._now_ms()
        self._clients.move_to_end(client.fd)

    def _close_oldest(self) -> None:
        if self._clients:
            self._close(next(iter(self._clients.values())))

    def _close(self, client: TcpClient) -> None:
        if client.is_open:
            client.is_open = False
            del self._clients[client.fd]
            client.connection.close()


def _queue(client: TcpClient, message: bytes) -> None:
    if message:
        assert len(message) <= TCP_SIZE_MAX, "responses are truncated when they are built"
        client.unsent += len(message).to_bytes(2) + message
