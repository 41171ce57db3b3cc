"""Manages the TCP connections (streams) over which the userspace transport carries frames where UDP is blocked.

This module dials, accepts and closes the connections, and passes received data to the decoder. `stream.py` implements
the framing on each connection.

Anyone can connect, so a new connection is trusted only after an authenticated probe has arrived on it. Until then, its
lifetime and memory are tightly limited, and the existing connection to that host stays in use.

The `stream` transport uses a second connection to the control port. It starts with its own protocol identifier and the
session ID in plaintext. The server closes the connection unless the first message is encrypted with that session's
keys, and it authenticates every datagram individually. Up to 64 unauthenticated connections are allowed at a time, for
5 s each.
"""

import os
import select
import socket
from collections.abc import Callable

from datapath.sleeve.decoder import Decoder
from datapath.sleeve.encoder import Encoder
from datapath.sleeve.neighbour import Neighbour
from datapath.sleeve.probes import packet_format
from datapath.sleeve.stream import Stream, StreamProtocolError, connect, greeting, prepare

UNAUTHENTICATED_MAX = 64
"""The maximum number of unauthenticated streams. The oldest is closed to make room for a new one."""
AUTH_TIMEOUT_MS = 8_000
"""The authentication timeout. It covers two round trips of 2 s, and two lost SYNs, which cost 3 s."""
RECEIVES_MAX = 8
"""The maximum number of receive calls, of up to 192 KB each, on one stream before the others are served."""
NO_ROOM = "trains of datagrams that a stream had no room for"
NO_PROOF = "streams that proved nothing"


class Streams:
    """The streams of one worker, by file descriptor."""

    def __init__(self, host: str, poll: select.epoll, decoder: Decoder, count: Callable[[str], None]) -> None:
        self._host = host
        self._poll = poll
        self._decoder = decoder
        self._count = count
        self._streams: dict[int, tuple[Stream, Neighbour]] = {}
        self._read_from: Stream | None = None

    def __contains__(self, fd: int) -> bool:
        return fd in self._streams

    @property
    def is_reading(self) -> bool:
        """Whether the datagrams that the decoder is working on have come through a stream."""
        return self._read_from is not None

    def record_message(self, neighbour: Neighbour, body: bytes, now_ms: int) -> None:
        """Check whether an authentic message from a neighbour authenticates the stream on which it arrived.

        Call this before the neighbour handles the message.
        """
        stream = self._read_from
        assert stream is not None, "the caller must check is_reading"
        if (
            body[:1] == bytes((packet_format.STREAM_PROBE,))
            and self._streams[stream.connection.fileno()][1] is neighbour
        ):
            self._mark_authenticated(stream, neighbour, now_ms)

    def open(self, neighbour: Neighbour, now_ms: int) -> None:
        """Open a stream to a neighbour."""
        try:
            sock = connect(self._host, (neighbour.wanted.address, neighbour.wanted.stream_port))
        except OSError as error:
            neighbour.on_stream_end(None, _error_text(error), now_ms)
            return
        self._add(Stream(sock, greeting(neighbour.out_tag), now_ms), neighbour)

    def take(self, connection: socket.socket, neighbour: Neighbour, now_ms: int) -> Stream | None:
        """Accept a connection that another host has opened; None when it is closed already."""
        try:
            prepare(connection)
        except OSError:
            connection.close()
            return None
        stream = Stream(connection, b"", now_ms)
        self._add(stream, neighbour)
        return stream

    def inherit(
        self, connection: socket.socket, neighbour: Neighbour, buffers: tuple[bytes, bytes], now_ms: int
    ) -> None:
        """Continue a stream of the previous worker."""
        stream = Stream(connection, b"", now_ms)
        stream.resume(*buffers)
        self._add(stream, neighbour)
        neighbour.use_stream(stream, now_ms)

    def ready(self, fd: int, now_ms: int) -> None:
        """Send and receive as much as is possible now on a stream."""
        stream, neighbour = self._streams[fd]
        try:
            self._flush(stream)
            for _ in range(RECEIVES_MAX):
                self._receive(stream, neighbour, now_ms)
        except BlockingIOError:
            pass
        except OSError as error:
            self._close(stream, neighbour, _error_text(error), now_ms)
        except StreamProtocolError as fault:
            self._close(stream, neighbour, str(fault), now_ms)

    def send(self, stream: Stream, encoder: Encoder, total: int, spacing: int, *, is_message: bool = False) -> None:
        """Send a batch of datagrams, or drop it. If the connection has failed, `ready` will notice and close it."""
        had_queue = stream.has_queue
        try:
            if not stream.send(encoder.parts(0, total), total, spacing, is_message=is_message):
                self._count(NO_ROOM)
        except OSError:
            self._count(NO_ROOM)
        if stream.has_queue and not had_queue:
            self._poll.modify(stream.connection.fileno(), select.EPOLLIN | select.EPOLLOUT)

    def tick(self, now_ms: int) -> None:
        """Close the streams that have not authenticated in time."""
        for stream, neighbour in tuple(self._streams.values()):
            if not stream.is_proved and now_ms - stream.since_ms >= AUTH_TIMEOUT_MS:
                self._close(stream, neighbour, "no answer", now_ms)

    def end(self, neighbour: Neighbour, why: str, now_ms: int) -> None:
        """Close all streams of a neighbour."""
        for stream, owner in tuple(self._streams.values()):
            if owner is neighbour:
                self._close(stream, neighbour, why, now_ms)

    def _receive(self, stream: Stream, neighbour: Neighbour, now_ms: int) -> None:
        self._read_from = stream
        try:
            for record in stream.receive(self._decoder.inbox):
                receiving = self._decoder.open(*record)
                if not stream.is_proved:
                    raise StreamProtocolError("the other end failed to authenticate as the neighbour")
                if receiving is neighbour.receiving:
                    neighbour.record_traffic(now_ms, by_stream=True)
                    neighbour.newest = max(neighbour.newest, receiving.replay.top)
                elif receiving is not None:
                    raise StreamProtocolError("received datagrams of another tunnel")
        finally:
            self._read_from = None

    def _mark_authenticated(self, stream: Stream, neighbour: Neighbour, now_ms: int) -> None:
        if stream.is_proved:
            return
        stream.is_proved = True
        previous = neighbour.stream
        neighbour.use_stream(stream, now_ms)
        if previous is not None:
            self._close(previous, neighbour, "replaced by a new stream", now_ms)

    def _add(self, stream: Stream, neighbour: Neighbour) -> None:
        unauthenticated = [pair for pair in self._streams.values() if not pair[0].is_proved]
        if len(unauthenticated) >= UNAUTHENTICATED_MAX:
            self._close(*unauthenticated[0], "too many unauthenticated streams", stream.since_ms)
        fd = stream.connection.fileno()
        self._streams[fd] = (stream, neighbour)
        self._poll.register(fd, select.EPOLLIN | select.EPOLLOUT * stream.has_queue)

    def _flush(self, stream: Stream) -> None:
        if stream.has_queue:
            stream.flush()
            if not stream.has_queue:
                self._poll.modify(stream.connection.fileno(), select.EPOLLIN)

    def _close(self, stream: Stream, neighbour: Neighbour, why: str, now_ms: int) -> None:
        fd = stream.connection.fileno()
        self._poll.unregister(fd)
        del self._streams[fd]
        stream.close()
        if not stream.is_proved:
            self._count(NO_PROOF)
        neighbour.on_stream_end(stream, why, now_ms)


def _error_text(error: OSError) -> str:
    return os.strerror(error.errno or 0).lower()
