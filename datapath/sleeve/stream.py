"""TCP stream: carries the sleeve's datagrams over TCP, between two hosts where no UDP gets through.

`streams` opens and accepts the connections; this module sends and receives on one of them. The protocol:

1. The host that asks for the stream sends `frame` and 8 bytes that identify the tunnel (`keys.tag`). It sends nothing
   else until it has received a record.
2. Both ends send records, the other host first. The first record of each end contains a probe that exists only in
   streams (`probe.STREAM_PROBE`).

A record begins with 8 bytes: the total size of its datagrams, and the spacing between them. The datagrams follow, in
the same form as by UDP, then zeros up to a multiple of 8. Each datagram is authenticated and encrypted by itself, so
the connection needs no protection of its own. An attacker on the path can only delay or end it, as with UDP.

Data that TCP does not accept at once waits in a queue. When the queue is full, frames are dropped, as a switch would
do; then the containers' own TCP slows down. Messages are sent before waiting frames.
"""

from __future__ import annotations

import socket
import struct
from collections import deque
from collections.abc import Iterator

from core.protocol.key_derivation import STREAM_PREAMBLE
from datapath.sleeve.buffer import Buffer
from datapath.sleeve.datagram import SIZE_MIN
from datapath.sleeve.decoder import IN_SIZE
from datapath.sleeve.keys import TAG_SIZE
from datapath.sleeve.sockets import Address, family_of, local_address, resolved

HEAD = struct.Struct("<II")
"""Total size of the datagrams in bytes, and their spacing; the last one may be shorter."""
RECORD_MAX = 1 << 17
"""Largest record in bytes. The largest super-frame, in the smallest datagrams that any path needs, has some 100 KB."""
FIRST_MAX = 512
"""The same for a connection that has not proved to be from the neighbour yet; a probe has less than 100 bytes."""
QUEUE_MAX = 3 << 16
"""Limit on the waiting data in bytes: three super-frames. A longer queue would only add delay…"""
MESSAGES_SIZE = 1 << 12
"""…but there is always this much room for messages."""
UNSENT_SIZE = 1 << 16
"""Bytes that TCP accepts before it can send them; enough to keep it busy until this process runs again."""
TIMEOUT_MS = 10_000
"""The connection fails when data stays unacknowledged for this long."""
MSS = 1_220
"""Largest TCP segment in both directions: it fits the minimum MTU of IPv6, 1280. The kernel does not find a lower path
MTU by itself where ICMP is filtered, and the connection would stall."""
_PADDING = bytes(8)


class StreamProtocolError(Exception):
    """The other end does not follow the protocol of streams; the text says how."""


class Stream:
    """One TCP stream."""

    def __init__(self, connection: socket.socket, greeting: bytes, now_ms: int) -> None:
        """Use a connection, which may not be established yet. `greeting` is sent first; empty for none."""
        self.connection = connection
        """Non-blocking."""
        self.since_ms = now_ms
        """When the stream was created."""
        self.is_proved = False
        """Whether an authentic probe has come, so that the other end is known to be the neighbour."""
        self._in = b""
        self._out: deque[bytes | memoryview] = deque(filter(None, (greeting,)))
        self._queued = len(greeting)

    @property
    def buffers(self) -> tuple[bytes, bytes]:
        """The received part of the next record, and the data that waits to be sent, for the next worker."""
        return self._in, b"".join(self._out)

    def resume(self, received: bytes, queued: bytes) -> None:
        """Continue a stream of the previous worker with its buffers. It has proved itself already."""
        self.is_proved = True
        self._in = received
        self._out = deque(filter(None, (queued,)))
        self._queued = len(queued)

    @property
    def has_queue(self) -> bool:
        """Whether data waits to be sent."""
        return bool(self._out)

    def send(self, parts: list[memoryview], total: int, spacing: int, *, is_message: bool = False) -> bool:
        """Send a series of datagrams as one record; say whether there was room for it. Raises: OSError."""
        assert total <= RECORD_MAX, "more than a frame makes"
        record: list[bytes | memoryview] = [HEAD.pack(total, spacing), *parts, _PADDING[: -total % 8]]
        if not self._out:
            self._queue(b"".join(record), self._write(record))
            return True
        size = HEAD.size + total + -total % 8
        if self._queued + size > QUEUE_MAX + MESSAGES_SIZE * is_message:
            return False
        # The first record in the queue may be partly sent already, so a message comes after it.
        self._out.insert(1 if is_message else len(self._out), b"".join(record))
        self._queued += size
        return True

    def flush(self) -> None:
        """Send as much of the waiting data as TCP accepts. Raises: OSError."""
        while self._out:
            first = self._out[0]
            sent = self._write([first])
            self._queued -= sent
            if sent < len(first):
                self._out[0] = memoryview(first)[sent:]
                return
            self._out.popleft()

    def receive(self, inbox: Buffer) -> Iterator[tuple[int, int, int]]:
        """Receive once; yield offset in the inbox, total size and spacing of each record's datagrams, in bytes.

        Raises: BlockingIOError when there is nothing, OSError, StreamProtocolError.
        """
        kept = len(self._in)
        inbox.view[:kept] = self._in
        size = self.connection.recv_into(inbox.view[kept:])
        if size == 0:
            raise StreamProtocolError("closed by the other end")
        at, end = 0, kept + size
        while end - at >= HEAD.size:
            total, spacing = HEAD.unpack_from(inbox.data, at)
            if not SIZE_MIN <= spacing <= RECORD_MAX or not 0 < total <= (RECORD_MAX if self.is_proved else FIRST_MAX):
                raise StreamProtocolError(f"a record of {total} bytes, cut every {spacing}")
            there = at + HEAD.size + total + -total % 8
            if there > end:
                break
            yield at + HEAD.size, total, spacing
            at = there
        self._in = bytes(inbox.view[at:end])

    def close(self) -> None:
        """Close the connection."""
        self.connection.close()

    def _queue(self, record: bytes, sent: int) -> None:
        if sent < len(record):
            self._out.append(memoryview(record)[sent:])
            self._queued += len(record) - sent

    def _write(self, parts: list[bytes | memoryview]) -> int:
        try:
            return self.connection.sendmsg(parts)
        except BlockingIOError:
            return 0


assert HEAD.size + RECORD_MAX + 8 <= IN_SIZE, "a record fits into the inbox"


def greeting(tag: bytes) -> bytes:
    """Return the greeting that asks for a stream of a tunnel; `tag` is that of our direction."""
    assert len(tag) == TAG_SIZE, "a whole tag"
    return STREAM_PREAMBLE + tag


def prepare(connection: socket.socket) -> None:
    """Set the options that a connection needs to carry frames. Raises: OSError."""
    connection.setblocking(False)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, UNSENT_SIZE)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, TIMEOUT_MS)


def connect(host: str, remote: Address) -> socket.socket:
    """Begin to open a connection from the address `host` and return it. Raises: OSError."""
    family = family_of(remote[0])
    made = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
    try:
        prepare(made)
        made.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, MSS)
        made.bind(local_address(family, host, 0))
        made.connect(resolved(remote))
    except BlockingIOError:
        pass
    except OSError:
        made.close()
        raise
    return made
