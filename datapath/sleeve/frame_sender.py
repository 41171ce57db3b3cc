"""Reads frames from the TAP device, and sends each to its next hop through the sleeve, the userspace transport.

The main loop (`worker.py`) calls `FrameSender.read` when the TAP device is readable. The sender looks up the tunnel for
each frame, has `encoder.py` turn the frame into datagrams, and sends those over UDP or TCP. If several small frames for
the same host are waiting, they share one datagram.
"""

import os
from collections.abc import Callable
from typing import Protocol

from datapath.sleeve import frame, icmp
from datapath.sleeve.encoder import SMALL_MAX, Encoder
from datapath.sleeve.neighbour import Neighbour
from datapath.sleeve.streams import Streams
from datapath.sleeve.tap import is_gone
from datapath.sleeve.tunnels import Tunnels

FRAMES_MAX = 64
"""The maximum number of frames read from the TAP device before the sockets are served."""
SINGLE_FRAMES = 15
"""After a frame has arrived alone, this many are sent without polling for more.

A read that finds no frame costs as much as sending one. While frames arrive one at a time, the sender therefore sends
each immediately, and only occasionally checks whether more are queued.
"""


class SenderActions(Protocol):
    """The worker's callbacks for the sender."""

    def write_frame(self, data: bytes) -> None:
        """Write a frame to the TAP."""

    def take_untagged(self, view: memoryview) -> None:
        """Handle a frame without VLAN tags, which is not addressed to a neighbour."""

    def now_ms(self) -> int:
        """Return the time."""


class FrameSender:
    """Forwards frames from the kernel to neighbours."""

    def __init__(
        self,
        tap: int,
        encoder: Encoder,
        tunnels: Tunnels,
        streams: Streams,
        worker: SenderActions,
        count: Callable[[str], None],
    ) -> None:
        """`count` increments the drop counter for a reason."""
        self._tap = tap
        self._encoder = encoder
        self._tunnels = tunnels
        self._streams = streams
        self._worker = worker
        self._count = count
        self._read_buffers = [encoder.frame.view]
        self._single_frames = 0
        self.ordinary_to: int | None = None
        """The short ID of the neighbour to which the last ordinary frame was sent."""
        self._too_big_replies = icmp.PacketTooBigReplies()

    def send(self, size: int) -> None:
        """Send the frame that the C code has left in the encoder's buffer. Raises: as `read`."""
        neighbour = self._tunnels.by_number.get(frame.small_via(self._encoder.frame.view))
        if neighbour is not None and neighbour.stream is not None:
            # The C code bundles only frames for UDP. It returns those for a stream one at a time.
            self._send_with_pending(size)
        else:
            self._send_alone(size)

    def read(self) -> None:
        """Send one or more pending frames. Raises: OSError if the TAP device is gone."""
        if size := self._read():
            self._send_with_pending(size)

    def _send_with_pending(self, size: int) -> None:
        """Send the frame in the encoder's buffer, and those that are queued behind it. This never waits for a frame."""
        if self._single_frames:
            self._single_frames -= 1
            self._send_alone(size)
            return
        self._send_frame(size)
        for count in range(1, FRAMES_MAX):
            size = self._read()
            if size == 0:
                self._single_frames = SINGLE_FRAMES * (count == 1)
                break
            self._send_frame(size)
        self._flush()

    def _send_alone(self, size: int) -> None:
        if not self._send_small(size):
            self._send_frame(size)
            self._flush()

    def _read(self) -> int:
        """Read a frame; return its size, 0 when there is none."""
        try:
            return os.readv(self._tap, self._read_buffers)
        except OSError as error:
            # If the device is down, there is nothing to read either.
            if is_gone(error):
                raise
            return 0

    def _send_small(self, size: int) -> bool:
        """The fast path for small frames; return whether it applied. It is equivalent to `_send_frame`, but takes a
        third of the time."""
        number = frame.small_via(self._encoder.frame.view)
        neighbour = self._tunnels.by_number.get(number)
        if neighbour is None or not frame.L3_AT <= size <= SMALL_MAX:
            return False
        datagram = self._encoder.seal_frame(neighbour.sending, size)
        if neighbour.stream is None:
            neighbour.endpoint.send_one(datagram)
            self.ordinary_to = number
        else:
            self._send(neighbour, len(datagram), len(datagram))
        return True

    def _send_frame(self, size: int) -> None:
        view = self._encoder.frame.view[:size]
        tags = frame.tags(view)
        if tags is None:
            self._worker.take_untagged(view)
            return
        neighbour = self._tunnels.by_number.get(tags[0] & 0xFFF)
        if neighbour is None:
            self._count("frames for a neighbour without tunnel")
            return
        encoder, sending = self._encoder, neighbour.sending
        if frame.gso(view):
            self._flush()
            batch = encoder.seal_super_frame(sending, size)
            if batch is None:
                self._send_large(neighbour, view)
            else:
                self._send(neighbour, *batch)
                self.ordinary_to = tags[0] & 0xFFF
        elif encoder.fits(sending, size):
            if not encoder.bundle(sending, size):
                self._flush()
                encoder.bundle(sending, size)
        else:
            self._flush()
            self._send_large(neighbour, view)

    def _send_large(self, neighbour: Neighbour, view: memoryview) -> None:
        """Fragment a frame that needs several datagrams, or reply with ICMP "packet too big" if that is not allowed.

        While the search for the path MTU goes on, all frames are fragmented, because their sender would remember an
        interim size. The next hop reassembles them, so the containers do not notice.
        """
        is_tcp = frame.gso(view) in (frame.GSO_TCPV4, frame.GSO_TCPV6)
        is_refusable = not is_tcp and neighbour.is_mtu_settled(self._worker.now_ms())
        if is_refusable and icmp.must_not_fragment(view, neighbour.mtu):
            self._reply_too_big(neighbour, view)
            return
        self._send(neighbour, *self._encoder.seal_fragments(neighbour.sending, len(view)))
        self._count("frames sent in pieces")

    def _reply_too_big(self, neighbour: Neighbour, view: memoryview) -> None:
        self._count("frames that do not fit and must not be cut")
        reply = self._too_big_replies.answer(view, neighbour.mtu, neighbour.wanted.number, self._worker.now_ms())
        if reply is not None:
            self._worker.write_frame(reply)

    def _flush(self) -> None:
        closed = self._encoder.close()
        if closed is not None:
            sending, total, spacing = closed
            self._send(self._tunnels.by_sending[sending], total, spacing)

    def _send(self, neighbour: Neighbour, total: int, spacing: int) -> None:
        """Send a batch of data datagrams over the neighbour's current transport."""
        if neighbour.stream is not None and neighbour.by_stream:
            self._streams.send(neighbour.stream, self._encoder, total, spacing)
        else:
            neighbour.endpoint.send(self._encoder, total, spacing)
