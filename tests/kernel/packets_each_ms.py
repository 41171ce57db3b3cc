"""Measures packet loss with 1,000 pings per second, with enough buffer space that the receiver drops no replies.

`ping` itself drops replies if it is not scheduled for a sixth of a second, which happens on a busy machine.
"""

import contextlib
import select
import socket
import struct
import threading
import time

from datapath.netns import run_in

INTERVAL_S = 0.001
LINGER_S = 2.0
"""How long to wait for the last replies."""
BUFFER_SIZE = 64 << 20
"""The receive buffer size in bytes, enough for a minute of replies."""
SO_RCVBUFFORCE = 33
"""From <asm-generic/socket.h>; Python does not define it."""
ECHO, REPLY = 8, 0
HEADER = struct.Struct("!BBHHI")
IP_HEADER_SIZE = 20


class Pings:
    """A stream of pings that runs from `begin` until `end`."""

    def __init__(self, namespace: str, target: str, interval_s: float = INTERVAL_S) -> None:
        self._target = target
        self._interval_s = interval_s
        self._socket = run_in(namespace, lambda: socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP))
        self._socket.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_SIZE)
        self._socket.setblocking(False)
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.sent = 0
        self.unanswered: set[int] = set()
        """The sequence numbers of the requests that have no reply yet."""

    def begin(self) -> None:
        self._thread.start()

    def end(self, linger_s: float = LINGER_S) -> None:
        """Stop sending, and wait for the replies that are still in flight."""
        self._stopped.set()
        self._thread.join()
        deadline = time.monotonic() + linger_s
        while self.unanswered and time.monotonic() < deadline:
            select.select([self._socket], [], [], LINGER_S / 10)
            self._read()
        self._socket.close()

    @property
    def lost(self) -> int:
        return len(self.unanswered)

    @property
    def lost_s(self) -> float:
        """The length of the outage in seconds, if all lost packets were consecutive."""
        return self.lost * self._interval_s

    def _run(self) -> None:
        while not self._stopped.wait(self._interval_s):
            self.unanswered.add(self.sent)
            # A packet that cannot be sent from the container counts as lost too.
            with contextlib.suppress(OSError):
                self._socket.sendto(_echo(self.sent), (self._target, 0))
            self.sent += 1
            self._read()

    def _read(self) -> None:
        while True:
            try:
                packet = self._socket.recv(2048)
            except BlockingIOError:
                return
            kind, _, _, _, number = HEADER.unpack_from(packet, IP_HEADER_SIZE)
            if kind == REPLY:
                self.unanswered.discard(number)


def _echo(number: int) -> bytes:
    unchecksummed = HEADER.pack(ECHO, 0, 0, 0x7765, number)
    total = sum(struct.unpack("!5H", unchecksummed))
    total = (total & 0xFFFF) + (total >> 16)
    return HEADER.pack(ECHO, 0, ~total & 0xFFFF, 0x7765, number)
