"""The `stream` transport: carries the userspace tunnel's datagrams over TCP between two hosts where UDP is blocked.

`streams` opens and accepts the connections; this module implements the framing on one of them. The protocol is:

    1. The client sends `frame` and the 8-byte tag of the tunnel (`keys.tag`), and then waits for a record.
    2. Both ends send records, the server first. The first record from each end contains a probe that is used only on
       streams (`packet_format.STREAM_PROBE`).

A record has an 8-byte header with the total size of its datagrams and their spacing. The datagrams follow in the same
format as over UDP, padded with zeros to a multiple of 8. Each datagram is authenticated and encrypted individually, so
the connection needs no protection of its own. An on-path attacker can only delay or interrupt it, as with UDP.

Data that TCP does not accept immediately is queued. If the queue is full, frames are tail-dropped, which slows down the
containers' own TCP connections. Control messages are sent ahead of queued frames. The queue holds about 250 KB.
"""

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

TCP_NOTSENT_LOWAT = 25
"""From linux/tcp.h. A Python that was built against old kernel headers lacks it."""
HEAD = struct.Struct("<II")
"""Total size of the datagrams in bytes, and their spacing; the last one may be shorter."""
RECORD_MAX = 1 << 17
"""The maximum record size in bytes. The largest super-frame takes about 100 KB with the smallest datagram size."""
FIRST_MAX = 512
"""The maximum record size before the connection is authenticated. A probe has fewer than 100 bytes."""
QUEUE_MAX = 3 << 16
"""The maximum queue size in bytes: three super-frames. A longer queue would only add latency."""
MESSAGES_SIZE = 1 << 12
"""The additional queue space that is reserved for control messages."""
UNSENT_SIZE = 1 << 16
"""TCP_NOTSENT_LOWAT: enough unsent data to keep TCP busy until this process is scheduled again."""
TIMEOUT_MS = 10_000
"""The connection fails when data stays unacknowledged for this long."""
MSS = 1_220
"""The maximum segment size in both directions, which fits the minimum IPv6 MTU of 1280. Where ICMP is filtered, the
kernel cannot discover a lower path MTU, and the connection would stall."""
_PADDING = bytes(8)


class StreamProtocolError(Exception):
    """The other end violated the stream protocol; the message describes how."""


class Stream:
    """One TCP stream."""

    def __init__(self, connection: socket.socket, greeting: bytes, now_ms: int) -> None:
        """Wrap a connection, which may still be connecting. `greeting` is sent first, unless it is empty."""
        self.connection = connection
        """Non-blocking."""
        self.since_ms = now_ms
        """When the stream was created."""
        self.is_proved = False
        """Whether an authentic probe has arrived, which proves that the other end is the neighbour."""
        self._in = b""
        self._out: deque[bytes | memoryview] = deque(filter(None, (greeting,)))
        self._queued = len(greeting)

    @property
    def buffers(self) -> tuple[bytes, bytes]:
        """The received part of the next record, and the data that waits to be sent, for the next worker."""
        return self._in, b"".join(self._out)

    def resume(self, received: bytes, queued: bytes) -> None:
        """Resume an authenticated stream of the previous worker, with its buffers."""
        self.is_proved = True
        self._in = received
        self._out = deque(filter(None, (queued,)))
        self._queued = len(queued)

    @property
    def has_queue(self) -> bool:
        """Whether data waits to be sent."""
        return bool(self._out)

    def send(self, parts: list[memoryview], total: int, spacing: int, *, is_message: bool = False) -> bool:
        """Send a batch of datagrams as one record; return False if the queue is full. Raises: OSError."""
        assert total <= RECORD_MAX, "the record is larger than any frame produces"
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
        buffered = len(self._in)
        inbox.view[:buffered] = self._in
        size = self.connection.recv_into(inbox.view[buffered:])
        if size == 0:
            raise StreamProtocolError("closed by the other end")
        at, end = 0, buffered + size
        while end - at >= HEAD.size:
            total, spacing = HEAD.unpack_from(inbox.data, at)
            if not SIZE_MIN <= spacing <= RECORD_MAX or not 0 < total <= (RECORD_MAX if self.is_proved else FIRST_MAX):
                raise StreamProtocolError(f"invalid record: {total} bytes with a spacing of {spacing}")
            record_end = at + HEAD.size + total + -total % 8
            if record_end > end:
                break
            yield at + HEAD.size, total, spacing
            at = record_end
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
    """Return the preamble that requests a stream for a tunnel; `tag` is the tag of our direction."""
    assert len(tag) == TAG_SIZE, "wrong tag size"
    return STREAM_PREAMBLE + tag


def prepare(connection: socket.socket) -> None:
    """Set the options that a connection needs to carry frames. Raises: OSError."""
    connection.setblocking(False)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, UNSENT_SIZE)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, TIMEOUT_MS)


def connect(host: str, remote: Address) -> socket.socket:
    """Start a non-blocking connect from the local address `host`; return the socket. Raises: OSError."""
    family = family_of(remote[0])
    sock = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
    try:
        prepare(sock)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, MSS)
        sock.bind(local_address(family, host, 0))
        sock.connect(resolved(remote))
    except BlockingIOError:
        pass
    except OSError:
        sock.close()
        raise
    return sock
