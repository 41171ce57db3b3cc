"""The DNS server's event loop (the worker): one thread, epoll, and no blocking calls.

The agent sends the sockets, upstream servers and records, so the worker needs no privileges and no files. It never
waits for the agent: while the agent is busy or restarting, the worker serves the records that it has. A new agent sends
all records again, and they replace the old ones atomically. While that agent is catching up with its peers, queries for
unknown names are held (`held_queries.py`).

Ordinary queries for our own names take the fast path (`answers.py`). All others are answered by `slow_path.py`, or
forwarded (`upstream.py`).
"""

from __future__ import annotations

import contextlib
import select
import socket
import time

from adapters.dns_server.answers import Table
from adapters.dns_server.held_queries import HeldQueries
from adapters.dns_server.listeners import Listeners
from adapters.dns_server.slow_path import reply_to
from adapters.dns_server.tcp_server import TcpClient, TcpClients
from adapters.dns_server.truncation import truncate, udp_size
from adapters.dns_server.udp_batching import Datagrams, SocketAddress
from adapters.dns_server.upstream import Client, Upstream
from adapters.dns_server.wire import NXDOMAIN, RCODE_MASK, REFUSED, SERVFAIL, failure, labels_of, question_of
from adapters.shared.children.control_socket import (
    END,
    LEAVE,
    LEAVING,
    SERVING,
    SOCKETS_MAX,
    STARTING,
    ControlSocket,
    Setup,
)
from adapters.shared.dns.control import packed, unpacker
from adapters.shared.options.dns import ServerOptions
from core.defaults import DNS_NO_RECURSION_ADDRESS

TICK_MS = 100
"""How often the worker handles timeouts and sends its status."""
REST_MS = 4_900
"""The additional delay while no query is pending, because nothing can time out then."""
LEAVE_MS = 10_000
"""The drain timeout of a replaced worker, which equals the TCP idle timeout."""
CONTROL_SIZE = 8_192
"""The read size for the agent's connection, in bytes: about 80 names, which take a millisecond to process."""


class UdpClient:
    """The sender of a UDP query that is held, or was forwarded to upstream servers."""

    is_tcp = False

    def __init__(self, listener: socket.socket, source: SocketAddress, query: bytes) -> None:
        self._listener = listener
        self._source = source
        self._query = query

    def reply(self, message: bytes) -> None:
        """Send the response, truncated to the size that the query allows."""
        # Sending fails if the client is unreachable, or the host's address was removed.
        with contextlib.suppress(OSError):
            self._listener.sendto(truncate(message, udp_size(self._query)), self._source)


class Worker:
    """The DNS server's event loop and state."""

    def __init__(self, agent: socket.socket, options: ServerOptions, setup: Setup | None) -> None:
        """`agent` is the connection to the agent. Without a `setup`, the worker exits when it is closed."""
        self._agent: socket.socket | None = None
        self._options = options
        self._table = self._new_table()
        self._next_table: Table | None = None
        self._datagrams = {family: Datagrams(family) for family in (socket.AF_INET, socket.AF_INET6)}
        self._messages = unpacker()
        self._poll = select.epoll()
        self._listeners = Listeners(self._poll)
        self._received: list[socket.socket] = []
        """Sockets that have arrived before the end of their message."""
        self._servers: tuple[tuple[str, int], ...] = ()
        self._upstream = Upstream(self._poll, options.timeout_ms, _now_ms)
        self._is_partial = False
        self._held = HeldQueries(_now_ms)
        self._clients = TcpClients(self._poll, self._answer_client, _now_ms)
        self._sent_status = b""
        self._next_tick_ms = 0
        self._drain_deadline_ms = 0
        """The drain deadline after this worker has been replaced; 0 until then."""
        self._control = None if setup is None else ControlSocket(setup, self._listeners.by_name)
        if self._control is None:
            self._listeners.begin()
        else:
            self._poll.register(self._control, select.EPOLLIN)
        self._serve_agent(agent)

    def run(self) -> None:
        """Serve queries until the agent stops this worker, or has replaced it and the pending queries are done."""
        self._run()
        if self._control is not None:
            self._control.close()

    def _run(self) -> None:
        control = -1 if self._control is None else self._control.fileno()
        while not self._is_done():
            rest_ms = 0 if self._has_open_queries() or self._drain_deadline_ms else REST_MS
            for fd, events in self._poll.poll(max(0, self._next_tick_ms + rest_ms - _now_ms()) / 1000):
                listener = self._listeners.by_descriptor.get(fd)
                if listener is not None and listener.type == socket.SOCK_DGRAM:
                    self._read_datagrams(listener)
                elif listener is not None:
                    self._clients.accept(listener)
                elif self._agent is not None and fd == self._agent.fileno():
                    self._read_agent(self._agent)
                elif fd == control:
                    if not self._read_control():
                        return
                elif not self._clients.handle(fd, events):
                    self._upstream.handle(fd, events)
            if _now_ms() >= self._next_tick_ms:
                self._tick()

    def _read_datagrams(self, listener: socket.socket) -> None:
        resolve = self._answer_or_refuse if listener in self._listeners.names_only else self._answer_or_forward

        def answer_on_slow_path(query: bytes, source: SocketAddress) -> bytes | None:
            return resolve(query, UdpClient(listener, source, query))

        is_plain = not self._is_partial and listener not in self._listeners.names_only
        answer = self._table.answer if is_plain else self._answer_unless_unknown
        self._datagrams[listener.family].serve(listener, answer, answer_on_slow_path)

    def _answer_unless_unknown(self, query: bytes) -> bytes | None:
        """The fast path where NXDOMAIN may be wrong, and is left to the slow path."""
        reply = self._table.answer(query)
        return None if _is_nxdomain(reply) else reply

    def _answer_client(self, query: bytes, client: TcpClient) -> bytes | None:
        is_names_only = client.connection.getsockname()[0] == DNS_NO_RECURSION_ADDRESS
        return self._answer_or_refuse(query, client) if is_names_only else self._answer_or_forward(query, client)

    def _answer_or_refuse(self, query: bytes, client: Client) -> bytes | None:
        """Answer a client that has fallback servers: refuse external names and unknown single-label names."""
        reply = self._own_answer(query, client)
        if self._is_partial and _is_nxdomain(reply):
            return self._held.hold(query, client, self._answer_or_refuse)
        is_unknown = _is_nxdomain(reply) and len(labels_of(question_of(query)[:-4]) or ()) == 1
        return failure(query, REFUSED) if reply is None or is_unknown else reply

    def _answer_or_forward(self, query: bytes, client: Client) -> bytes | None:
        """Answer a query; return None if it is held or forwarded, so that its response comes later."""
        reply = self._own_answer(query, client)
        if self._is_partial and _is_nxdomain(reply):
            return self._held.hold(query, client, self._answer_or_forward)
        if reply is not None:
            return reply
        if not self._servers:
            return failure(query, SERVFAIL)
        self._upstream.ask(query, client, self._servers)
        return None

    def _own_answer(self, query: bytes, client: Client) -> bytes | None:
        """Return the response from our own records; None for an external name."""
        return self._table.answer(query, is_tcp=client.is_tcp) or reply_to(query, self._table, is_tcp=client.is_tcp)

    def _is_done(self) -> bool:
        if self._control is None:
            return self._agent is None
        return bool(self._drain_deadline_ms) and (not self._has_open_queries() or _now_ms() >= self._drain_deadline_ms)

    def _has_open_queries(self) -> bool:
        return bool(self._clients or self._upstream or self._held)

    def _read_control(self) -> bool:
        """Handle commands on the control socket; return False if the worker must exit now."""
        assert self._control is not None, "epoll has reported it"
        for command, connection in self._control.handle():
            if command == END:
                return False
            if command == LEAVE:
                self._leave()
            else:
                self._serve_agent(connection)
        return True

    def _leave(self) -> None:
        assert self._control is not None, "only a worker with a control socket can be replaced"
        if not self._drain_deadline_ms:
            self._drain_deadline_ms = _now_ms() + LEAVE_MS
            self._control.state = LEAVING
            self._listeners.end()

    def _serve_agent(self, agent: socket.socket) -> None:
        self._disconnect()
        agent.setblocking(False)
        self._agent, self._messages, self._next_table = agent, unpacker(), None
        self._sent_status, self._received = b"", []
        self._poll.register(agent, select.EPOLLIN)
        self._next_tick_ms = 0

    def _disconnect(self) -> None:
        if self._agent is not None:
            self._agent.close()
            self._agent = None

    def _read_agent(self, agent: socket.socket) -> None:
        """Read up to `CONTROL_SIZE` bytes from the agent and handle the complete messages."""
        try:
            data, descriptors, _, _ = socket.recv_fds(agent, CONTROL_SIZE, SOCKETS_MAX)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if not data:
            self._disconnect()
            return
        self._received += [socket.socket(fileno=fd) for fd in descriptors]
        self._messages.feed(data)
        for message in self._messages:
            kind = message[0]
            if kind == "sockets":
                self._listeners.replace({name: self._received.pop(0) for name in message[1]})
            elif kind == "upstreams":
                self._servers = tuple((host, port) for host, port in message[1])
            elif kind == "begin":
                self._next_table = self._new_table()
            elif kind == "names":
                table = self._next_table or self._table
                for row in message[1]:
                    table.set(*row)
            elif kind == "end":
                assert self._next_table is not None, "the agent has sent 'begin'"
                self._table, self._next_table = self._next_table, None
                self._begin_serving()
            elif kind == "partial":
                self._is_partial = True
            elif kind == "complete":
                self._is_partial = False
                self._held.release()
            else:
                raise AssertionError(f"an agent does not send {kind}")

    def _begin_serving(self) -> None:
        """Start answering queries, now that the names are complete.

        Until then, queries are queued in the sockets, or the previous worker answers them.
        """
        if self._control is not None and self._control.state == STARTING:
            self._control.state = SERVING
            self._listeners.begin()
            self._next_tick_ms = 0

    def _tick(self) -> None:
        self._next_tick_ms = _now_ms() + TICK_MS
        self._upstream.expire()
        self._clients.expire()
        self._held.expire()
        if self._control is not None and self._control.is_abandoned(has_agent=self._agent is not None):
            self._leave()
        if self._agent is None:
            return
        # If the agent's socket is full, the next tick tries again.
        with contextlib.suppress(OSError):
            self._send_status(self._agent)

    def _send_status(self, agent: socket.socket) -> None:
        """Send the status to the agent if it has changed. Raises: OSError."""
        status = packed(["status", self._control is None or self._control.state == SERVING, self._table.left_out])
        if status != self._sent_status:
            agent.send(status)
            self._sent_status = status

    def _new_table(self) -> Table:
        return Table(self._options.domain, self._options.ttl_s, int(time.time()))


def _is_nxdomain(reply: bytes | None) -> bool:
    return reply is not None and len(reply) > 3 and reply[3] & RCODE_MASK == NXDOMAIN


def _now_ms() -> int:
    return time.monotonic_ns() // 1_000_000
