"""Two ends of a tunnel whose datagrams cross the loopback device; Unix sockets stand in for the TAP devices."""

import select
import socket
import time

from datapath.sleeve import aead, ordinary_frames
from datapath.sleeve.control import SetTunnel
from datapath.sleeve.decoder import Decoder
from datapath.sleeve.encoder import Encoder
from datapath.sleeve.neighbour import Neighbour
from datapath.sleeve.ordinary_frames import NativeForwarder
from datapath.sleeve.streams import Streams
from datapath.sleeve.tunnels import Tunnels
from tests.unit.datapath.sleeve.sleeve_pair import SECRET, SESSION, VIA

NUMBER = VIA & 0xFFF
DEADLINE_MS = 3_000
"""A deadline that is never reached, because each test ends with input that the C code passes to Python."""


class End:
    """One host, with a Unix socket in place of the TAP device and a UDP socket on the loopback device."""

    def __init__(self, cipher: int, *, outbound: bool) -> None:
        is_encrypted = cipher != aead.PLAIN
        config = SetTunnel("peer", SESSION, outbound, NUMBER, "127.0.0.1", 1, is_encrypted, False, 1376, 0, 0, 0, 0)
        self.neighbour = Neighbour(config, bytearray(SECRET), "", 1, 0)
        self.neighbour.sending.capacity = 1472
        if is_encrypted:
            self.neighbour.sending.keys.use(cipher)
        self.tunnels = Tunnels()
        self.tunnels.add(self.neighbour, bytearray(SECRET), 0)
        self.kernel, self.tap = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.udp.bind(("127.0.0.1", 0))
        self.poll = select.epoll()
        for resource in (self.tap, self.udp):
            resource.setblocking(False)
            self.poll.register(resource.fileno(), select.EPOLLIN)
        self.kernel.setblocking(False)
        self.encoder, self.counts = Encoder(), dict[str, int]()
        self.decoder = Decoder(lambda parts: self.frames.append(b"".join(parts)), lambda *_: None, lambda: 0)
        self.decoder.tunnels[self.neighbour.receiving.receiver] = self.neighbour.receiving
        self.frames: list[bytes] = []
        """The frames that the Python decoder has delivered."""
        self.streams = Streams("", self.poll, self.decoder, lambda what: None)
        self.native: NativeForwarder | None = None
        library = ordinary_frames.load()
        if library is not None:
            descriptors, count = (self.poll.fileno(), self.tap.fileno()), self.counts.__setitem__
            self.native = NativeForwarder(library, descriptors, self.encoder, self.decoder, self.tunnels, count)

    def carry(self, number: int | None = None, word: int | None = None) -> tuple[int, int, int, int]:
        assert self.native is not None
        return self.native.carry(time.monotonic_ns() // 1_000_000 + DEADLINE_MS, number, word)

    def seal(self, data: bytes) -> bytes:
        """Encode a small frame as a datagram with the Python encoder."""
        self.encoder.frame.view[: len(data)] = data
        return bytes(self.encoder.seal_frame(self.neighbour.sending, len(data)))

    def open(self, data: bytes) -> None:
        """Decode a datagram with the Python decoder."""
        self.decoder.inbox.view[: len(data)] = data
        self.decoder.open(0, len(data), len(data))

    def is_readable(self, source: socket.socket) -> bool:
        """Return whether a socket is readable."""
        return bool(select.select([source], [], [], 0)[0])

    def written(self) -> list[bytes]:
        """Return the frames that were written to the TAP device."""
        frames = []
        while self.is_readable(self.kernel):
            frames.append(self.kernel.recv(70_000))
        return frames

    def close(self) -> None:
        for resource in (self.kernel, self.tap, self.udp, self.poll):
            resource.close()


def connected_ends(cipher: int) -> tuple[End, End]:
    """Return two ends whose UDP sockets are connected to each other."""
    first, second = End(cipher, outbound=True), End(cipher, outbound=False)
    for near, far in ((first, second), (second, first)):
        near.udp.connect(far.udp.getsockname())
        near.neighbour.endpoint.inherit(near.udp, far.udp.getsockname())
    return first, second
