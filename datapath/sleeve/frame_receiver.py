"""Receives the userspace tunnel's datagrams from other hosts, and writes the frames in them to the TAP device.

The worker process of the userspace tunnel (the sleeve) calls `FrameReceiver.read` when a UDP socket is readable.
Datagrams from TCP streams (`streams`) go through the same decoder.
"""

import os
import socket
from collections.abc import Callable
from typing import Protocol

from datapath.sleeve.datagram import CONTROL, KIND_MASK, PACK
from datapath.sleeve.decoder import IN_SIZE, Decoder, ReceiveState
from datapath.sleeve.neighbour import Neighbour
from datapath.sleeve.sockets import Address, receive
from datapath.sleeve.tap import is_gone
from datapath.sleeve.tunnels import Tunnels

RECEIVES_MAX = 64
"""The maximum number of receive calls on one socket before the others are served."""
EMPTY = "empty datagrams"
REFUSED = "refusals by neighbours"
NOT_TAKEN = "frames that the kernel did not take"
RECEIVE_MAX = 1 << 16
"""The maximum number of bytes per receive call."""
Series = tuple[int, int, int]
"""A batch of equally sized datagrams, of which the last may be shorter: inbox offset, total size and spacing."""
SMALL_DATAGRAMS = 15
"""After a small datagram has arrived alone, this many are decoded without polling for more, because an empty receive
costs half as much as decoding one. The datagrams of a super-frame are always decoded together."""


class ReceiverActions(Protocol):
    """The worker's callbacks for the receiver."""

    def handle_message(self, receiving: ReceiveState, body: bytes) -> None:
        """Handle a control message from a neighbour."""

    def connect(self, neighbour: Neighbour, remote: Address, local: str) -> None:
        """Connect a new socket to a neighbour, from a local IP address or, if that is empty, from the route's."""

    def now_ms(self) -> int:
        """Return the time."""


class FrameReceiver:
    """Forwards frames from neighbours to the kernel."""

    def __init__(self, tap: int, tunnels: Tunnels, worker: ReceiverActions, count: Callable[[str], None]) -> None:
        """`count` increments the drop counter for a reason."""
        self._tap = tap
        self._tunnels = tunnels
        self._worker = worker
        self._count = count
        self._small_datagrams = 0
        self.decoder = Decoder(self.deliver, worker.handle_message, worker.now_ms)

    def read(self, source: socket.socket, owner: Neighbour | None, first: Series | None = None) -> None:
        """Receive the pending datagrams, and decode those of equal size as one batch.

        If the socket is not connected to a neighbour (`owner`), decode after every receive, because each may come from
        a different address. If `first` describes a batch that is already in the inbox, decode only that.
        """
        if first is not None and owner is not None:
            self._decode_batches([first], owner.endpoint.remote, owner.endpoint.local)
            return
        inbox, at = self.decoder.inbox, 0
        batches: list[Series] = []
        remote: Address | None = None
        local = ""
        for _ in range(RECEIVES_MAX):
            try:
                size, spacing, remote, local = receive(source, inbox, at)
            except BlockingIOError:
                self._small_datagrams = SMALL_DATAGRAMS * (len(batches) == 1 and self._is_small(*batches[0]))
                break
            except OSError:
                # This reports an ICMP error for a datagram that was sent earlier.
                self._count(REFUSED)
                continue
            if owner is not None:
                local = owner.endpoint.local
            if size == 0:
                self._count(EMPTY)
                continue
            if self._small_datagrams:
                self._small_datagrams -= 1
                if self._is_small(at, size, spacing):
                    batches.append((at, size, spacing))
                    break
            start, batch_size, batch_spacing = batches[-1] if batches else (0, 0, 0)
            # The last datagram of a super-frame is shorter than the others, and comes alone.
            is_next = batch_size > 0 and batch_size % batch_spacing == 0 and at == start + batch_size
            if is_next and (spacing == batch_spacing or size == spacing < batch_spacing):
                batches[-1] = (start, batch_size + size, batch_spacing)
            else:
                batches.append((at, size, spacing))
            at = self._next_offset(*batches[-1])
            if owner is None or at > IN_SIZE - RECEIVE_MAX:
                self._decode_batches(batches, remote, local)
                at, batches = 0, []
                if source.fileno() < 0:
                    # The neighbour has moved to another address or its tunnel was removed, so the socket is closed.
                    return
        if batches and remote is not None:
            self._decode_batches(batches, remote, local)

    @staticmethod
    def _next_offset(at: int, size: int, spacing: int) -> int:
        """Return the inbox offset for the next receive after a batch."""
        at += size
        # If the last datagram was shorter, start the next batch at a multiple of the spacing, because the decoder has
        # cached arguments and views for those offsets.
        return (-(-at // spacing) * spacing + 7) & ~7 if size % spacing else at

    def _is_small(self, at: int, size: int, spacing: int) -> bool:
        """Return whether this is a single PACK or CONTROL datagram."""
        return size == spacing and self.decoder.inbox.data[at] & KIND_MASK in (PACK, CONTROL)

    def _decode_batches(self, batches: list[Series], remote: Address, local: str) -> None:
        now_ms = self._worker.now_ms()
        for batch in batches:
            receiving = self.decoder.open(*batch)
            if receiving is None:
                continue
            neighbour = self._tunnels.by_receiver[receiving.receiver]
            neighbour.record_traffic(now_ms)
            if receiving.replay.top > neighbour.newest:
                neighbour.newest = receiving.replay.top
                if neighbour.has_moved(remote, local):
                    self._count("changes of address")
                    # The host that has dialled leaves its source address to the route, which may change.
                    self._worker.connect(neighbour, remote, "" if neighbour.wanted.outbound else local)

    def deliver(self, parts: list[memoryview]) -> None:
        """Write one frame to the TAP. Raises: OSError when the TAP is gone."""
        try:
            os.writev(self._tap, parts)
        except OSError as error:
            if is_gone(error):
                raise
            self._count(NOT_TAKEN)
