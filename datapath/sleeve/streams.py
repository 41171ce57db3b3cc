"""All TCP streams of a worker: opens, accepts and ends them, and passes their data to the decoder.

The worker calls `ask` to open a stream, `take` for a connection that another host has opened, and `ready` when one can
be read or written.

Anybody can open a connection. It is trusted only after an authentic probe that exists only in streams has come through
it. Until then it gets little time and little memory, and changes nothing: the stream in use stays until another one has
proved itself.
"""

from __future__ import annotations

import os
import select
import socket
from collections.abc import Callable

from datapath.probes import probe
from datapath.sleeve.decoder import Decoder
from datapath.sleeve.encoder import Encoder
from datapath.sleeve.neighbour import Neighbour
from datapath.sleeve.stream import Stream, StreamProtocolError, connect, greeting, prepare

UNPROVED_MAX = 64
"""Limit on the streams that have not proved themselves; the oldest one is ended for a new one."""
PROOF_MS = 5_000
"""How long a stream may take to prove itself. TCP repeats lost SYNs after 1 and 3 s."""
RECEIVES_MAX = 8
"""Calls to receive from one stream, up to 192 KB each, before others have their turn."""
NO_ROOM = "trains of datagrams that a stream had no room for"
NO_PROOF = "streams that proved nothing"


class Streams:
    """The streams of one worker, by descriptor."""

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

    def note_message(self, neighbour: Neighbour, body: bytes, now_ms: int) -> None:
        """Check whether an authentic message of a neighbour proves the stream that it has come through.

        Call this before the neighbour handles the message.
        """
        stream = self._read_from
        assert stream is not None, "asked before"
        if body[:1] == bytes((probe.STREAM_PROBE,)) and self._streams[stream.connection.fileno()][1] is neighbour:
            self._accept_proof(stream, neighbour, now_ms)

    def ask(self, neighbour: Neighbour, now_ms: int) -> None:
        """Open a stream to a neighbour."""
        try:
            made = connect(self._host, (neighbour.wanted.address, neighbour.wanted.stream_port))
        except OSError as error:
            neighbour.on_stream_end(None, _text(error), now_ms)
            return
        self._add(Stream(made, greeting(neighbour.out_tag), now_ms), neighbour)

    def take(self, connection: socket.socket, neighbour: Neighbour, now_ms: int) -> Stream | None:
        """Accept a connection that another host has opened; None when it is closed already."""
        try:
            prepare(connection)
        except OSError:
            connection.close()
            return None
        made = Stream(connection, b"", now_ms)
        self._add(made, neighbour)
        return made

    def inherit(
        self, connection: socket.socket, neighbour: Neighbour, buffers: tuple[bytes, bytes], now_ms: int
    ) -> None:
        """Continue a stream of the previous worker."""
        made = Stream(connection, b"", now_ms)
        made.resume(*buffers)
        self._add(made, neighbour)
        neighbour.use_stream(made, now_ms)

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
            self._end(stream, neighbour, _text(error), now_ms)
        except StreamProtocolError as fault:
            self._end(stream, neighbour, str(fault), now_ms)

    def send(self, stream: Stream, encoder: Encoder, total: int, spacing: int, *, is_message: bool = False) -> None:
        """Send a series of datagrams, or drop it. If the connection has failed, `ready` will notice and end it."""
        had_queue = stream.has_queue
        try:
            if not stream.send(encoder.parts(0, total), total, spacing, is_message=is_message):
                self._count(NO_ROOM)
        except OSError:
            self._count(NO_ROOM)
        if stream.has_queue and not had_queue:
            self._poll.modify(stream.connection.fileno(), select.EPOLLIN | select.EPOLLOUT)

    def tick(self, now_ms: int) -> None:
        """End streams that have not proved themselves in time."""
        for stream, neighbour in tuple(self._streams.values()):
            if not stream.is_proved and now_ms - stream.since_ms >= PROOF_MS:
                self._end(stream, neighbour, "no answer", now_ms)

    def end(self, neighbour: Neighbour, why: str, now_ms: int) -> None:
        """End all streams of a neighbour."""
        for stream, owner in tuple(self._streams.values()):
            if owner is neighbour:
                self._end(stream, neighbour, why, now_ms)

    def _receive(self, stream: Stream, neighbour: Neighbour, now_ms: int) -> None:
        self._read_from = stream
        try:
            for record in stream.receive(self._decoder.inbox):
                heard = self._decoder.open(*record)
                if not stream.is_proved:
                    raise StreamProtocolError("it is not the neighbour that it says")
                if heard is neighbour.receiving:
                    neighbour.note_traffic(now_ms, by_stream=True)
                    neighbour.newest = max(neighbour.newest, heard.replay.top)
                elif heard is not None:
                    raise StreamProtocolError("it carries somebody else's datagrams")
        finally:
            self._read_from = None

    def _accept_proof(self, stream: Stream, neighbour: Neighbour, now_ms: int) -> None:
        if stream.is_proved:
            return
        stream.is_proved = True
        before = neighbour.stream
        neighbour.use_stream(stream, now_ms)
        if before is not None:
            self._end(before, neighbour, "another one takes its place", now_ms)

    def _add(self, stream: Stream, neighbour: Neighbour) -> None:
        unproved = [pair for pair in self._streams.values() if not pair[0].is_proved]
        if len(unproved) >= UNPROVED_MAX:
            self._end(*unproved[0], "others have come", stream.since_ms)
        fd = stream.connection.fileno()
        self._streams[fd] = (stream, neighbour)
        self._poll.register(fd, select.EPOLLIN | select.EPOLLOUT * stream.has_queue)

    def _flush(self, stream: Stream) -> None:
        if stream.has_queue:
            stream.flush()
            if not stream.has_queue:
                self._poll.modify(stream.connection.fileno(), select.EPOLLIN)

    def _end(self, stream: Stream, neighbour: Neighbour, why: str, now_ms: int) -> None:
        fd = stream.connection.fileno()
        self._poll.unregister(fd)
        del self._streams[fd]
        stream.close()
        if not stream.is_proved:
            self._count(NO_PROOF)
        neighbour.on_stream_end(stream, why, now_ms)


def _text(error: OSError) -> str:
    return os.strerror(error.errno or 0).lower()
