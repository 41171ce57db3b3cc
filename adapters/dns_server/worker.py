"""The DNS server's event loop (the worker): one thread, epoll, and no blocking calls.

The agent sends the sockets, upstream servers and records, so the worker needs no privileges and no files. It never
waits for the agent: while the agent is busy or restarting, the worker serves the records that it has. A new agent sends
all records again, and they replace the old ones atomically. While that agent is catching up with its peers, queries for
unknown names are held (`held_queries.py`).

Ordinary queries for our own names take the fast path (`answers.py`). All others, and those that arrive at a
container's relay (`relays.py`), go to `resolver.py`.
"""

import contextlib
import select
import socket
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from adapters.dns_server.answers import Table
from adapters.dns_server.held_queries import HeldQueries, Resolve
from adapters.dns_server.listeners import Listeners
from adapters.dns_server.relays import Relays, RelaySockets
from adapters.dns_server.resolver import Resolver
from adapters.dns_server.tcp_server import TcpClients
from adapters.dns_server.truncation import truncate, udp_size
from adapters.dns_server.udp_batching import Datagrams, SocketAddress
from adapters.dns_server.upstream import Upstream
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
from adapters.shared.dns.relay import client_of
from adapters.shared.options.dns import ServerOptions
from core.dns.answer_types import Member, Membership
from core.dns.queriers import Subnets, packed_address

TICK_MS = 100
"""How often the worker handles timeouts and sends its status."""
REST_MS = 4_900
"""The additional delay while no query is pending, because nothing can time out then."""
COUNTERS_MS = 1_000
"""The minimum interval between two reports of the counters, because each wakes the agent."""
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
        self.address: str = source[0]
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
        self._next_table: Table | None = None
        self._datagrams = {family: Datagrams(family) for family in (socket.AF_INET, socket.AF_INET6)}
        self._messages = unpacker()
        self._poll = select.epoll()
        self._listeners = Listeners(self._poll)
        self._received: list[socket.socket] = []
        """Sockets that have arrived before the end of their message."""
        self._upstream = Upstream(self._poll, options.timeout_ms, _now_ms)
        self._held = HeldQueries(_now_ms)
        self._relays = Relays(self._poll, _now_ms)
        self._resolver = Resolver(self._new_table(), self._upstream, self._held, self._relays)
        self._clients = TcpClients(self._poll, _now_ms)
        self._sent_status = self._sent_counters = b""
        self._next_counters_ms = 0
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
        self._relays.close()
        if self._control is not None:
            self._control.close()

    def _run(self) -> None:
        control = -1 if self._control is None else self._control.fileno()
        while not self._is_done():
            rest_ms = 0 if self._has_open_queries() or self._drain_deadline_ms else REST_MS
            for fd, events in self._poll.poll(max(0, self._next_tick_ms + rest_ms - _now_ms()) / 1000):
                listener = self._listeners.by_descriptor.get(fd)
                if listener is not None:
                    self._read_listener(listener)
                elif fd in self._relays.by_descriptor:
                    self._read_relay(self._relays.by_descriptor[fd], fd, events)
                elif self._agent is not None and fd == self._agent.fileno():
                    self._read_agent(self._agent)
                elif fd == control:
                    if not self._read_control():
                        return
                elif not self._clients.handle(fd, events):
                    self._upstream.handle(fd, events)
            if _now_ms() >= self._next_tick_ms:
                self._tick()

    def _read_listener(self, listener: socket.socket) -> None:
        resolver, is_names_only = self._resolver, listener in self._listeners.names_only
        resolve = resolver.answer_or_refuse if is_names_only else resolver.answer_or_forward
        is_for_host = listener in self._listeners.for_host
        if listener.type != socket.SOCK_DGRAM:
            self._clients.accept(listener, resolver.answer_host if is_for_host else resolve)
        elif is_for_host:
            self._read_datagrams(listener, lambda _: None, resolver.answer_host)
        elif is_names_only or resolver.is_partial:
            self._read_datagrams(listener, resolver.answer_if_certain, resolve)
        elif resolver.table.members.varying_labels:
            self._read_datagrams(listener, resolver.answer_if_common, resolve)
        else:
            self._read_datagrams(listener, resolver.table.answer, resolve)

    def _read_relay(self, relay: RelaySockets, fd: int, events: int) -> None:
        if fd == relay.udp.fileno():
            self._read_datagrams(relay.udp, lambda _: None, partial(self._resolver.answer_or_relay, relay))
        elif fd == relay.tcp.fileno():
            self._clients.accept(relay.tcp, partial(self._resolver.answer_or_relay, relay))
        else:
            relay.upstream.handle(fd, events)

    def _read_datagrams(
        self, listener: socket.socket, fast_path: Callable[[bytes], bytes | None], resolve: Resolve
    ) -> None:
        def answer_on_slow_path(query: bytes, source: SocketAddress) -> bytes | None:
            return resolve(query, UdpClient(listener, source, query))

        self._datagrams[listener.family].serve(listener, fast_path, answer_on_slow_path)

    def _is_done(self) -> bool:
        if self._control is None:
            return self._agent is None
        return bool(self._drain_deadline_ms) and (not self._has_open_queries() or _now_ms() >= self._drain_deadline_ms)

    def _has_open_queries(self) -> bool:
        return bool(self._clients or self._upstream or self._held or self._relays)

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
        self._sent_status, self._sent_counters, self._received = b"", b"", []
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
        for kind, *values in self._messages:
            self._handle_message(kind, values)

    def _handle_message(self, kind: str, values: list[Any]) -> None:  # see `adapters/shared/dns/control.py`
        resolver = self._resolver
        match kind:
            case "sockets":
                self._listeners.replace({name: self._received.pop(0) for name in values[0]})
            case "upstreams":
                resolver.servers = tuple((host, port) for host, port in values[0])
            case "confined":
                resolver.confined = frozenset(map(packed_address, values[0]))
            case "begin":
                self._next_table = self._new_table()
            case "names":
                for *row, members, reserved_by, needed_by, unreachable in values[0]:
                    last_known = [Member(*member) for member in unreachable] or ()
                    membership = Membership([Member(*it) for it in members], reserved_by, needed_by, last_known)
                    (self._next_table or resolver.table).set(*row, membership=membership)
            case "end":
                assert self._next_table is not None, "the agent has sent 'begin'"
                resolver.table, self._next_table = self._next_table, None
                self._begin_serving()
            case "partial":
                resolver.is_partial = True
            case "complete":
                resolver.is_partial = False
                self._held.release()
            case "relay":
                key, count, servers, is_confined = values
                sockets, self._received = self._received[:count], self._received[count:]
                # At the open file limit the kernel passes only some, and the container keeps its own DNS servers.
                self._relays.open(key, sockets if len(sockets) == count else (), servers, is_confined=is_confined)
            case "client":
                self._relays.describe(values[0], values[1] and client_of(values[1]))
            case "relays":
                self._relays.keep_only(frozenset(values[0]))
                self._relays.local.allocation_range = Subnets(values[1])
            case _:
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
        self._relays.expire()
        if self._control is not None and self._control.is_abandoned(has_agent=self._agent is not None):
            self._leave()
        if self._agent is None:
            return
        # If the agent's socket is full, the next tick tries again.
        with contextlib.suppress(OSError):
            self._send_status(self._agent)
            self._send_counters(self._agent)

    def _send_status(self, agent: socket.socket) -> None:
        """Send the status to the agent if it has changed. Raises: OSError."""
        is_serving = self._control is None or self._control.state == SERVING
        status = packed(["status", is_serving, self._resolver.table.left_out])
        if status != self._sent_status:
            agent.send(status)
            self._sent_status = status

    def _send_counters(self, agent: socket.socket) -> None:
        """Send the counters to the agent if they have changed, and are due. Raises: OSError."""
        if _now_ms() < self._next_counters_ms:
            return
        counters = packed(["forwarded", dict(self._upstream.outcomes + self._relays.outcomes)])
        if counters != self._sent_counters:
            agent.send(counters)
            self._sent_counters, self._next_counters_ms = counters, _now_ms() + COUNTERS_MS

    def _new_table(self) -> Table:
        return Table(self._options.domain, self._options.ttl_s, int(time.time()))


def _now_ms() -> int:
    return time.monotonic_ns() // 1_000_000
