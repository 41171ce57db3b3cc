"""Length-prefixed framing and encryption for control messages on a TCP connection: a 4-byte length, then the frame.

Each frame passes through a `Channel`, which encrypts it if there is a password. The buffer never grows beyond one frame
of the maximum size: if a peer announces a larger one, `FrameReader` raises `PeerFault` before reading it.
"""

import struct
import time
from collections.abc import Callable, Iterator
from typing import Protocol

from nacl.bindings import (
    crypto_aead_chacha20poly1305_ietf_ABYTES,
    crypto_aead_chacha20poly1305_ietf_decrypt,
    crypto_aead_chacha20poly1305_ietf_encrypt,
)
from nacl.exceptions import CryptoError

from core.errors import PeerFault
from core.protocol.key_derivation import CONTROL, FROM_ACCEPTOR, FROM_DIALLER, derive, next_secret
from core.protocol.messages import Message
from core.protocol.wire import FRAME_SIZE_MAX, decode

LENGTH_SIZE = 4
OVERHEAD = crypto_aead_chacha20poly1305_ietf_ABYTES + 1
"""The encryption overhead per frame in bytes: the authentication tag and the marker."""
LAST, NOT_LAST = b"\1", b"\0"
"""Markers: whether the next frame uses the next key."""
FRAMES_MAX = 1 << 26
"""The maximum number of frames per key. The cipher would allow 2^32 frames of 256 GiB."""
BYTES_MAX = 1 << 30
"""The maximum number of bytes per key: a few seconds on a fast connection, a day on an ordinary one."""
AGE_MAX_S = 3600.0
"""How long a key is used. Heartbeats ensure that there is a frame that can carry the marker."""
NONCE_SIZE = 12


class Channel(Protocol):
    """Encrypts and decrypts the frames of one connection."""

    overhead: int
    """The encryption overhead per frame in bytes."""

    def seal(self, frame: bytes) -> bytes:
        """Encrypt a frame."""

    def open(self, ciphertext: bytes) -> bytes:
        """Decrypt a frame. Raises: PeerFault when it is not from the peer, or out of order."""


class PlaintextChannel:
    """The channel of a connection without a password: frames are not changed."""

    overhead = 0

    def seal(self, frame: bytes) -> bytes:
        return frame

    def open(self, ciphertext: bytes) -> bytes:
        return ciphertext


def packed(frame: bytes) -> bytes:
    """Return the frame with its length in front."""
    return struct.pack(">I", len(frame)) + frame


class FrameReader:
    """Splits the byte stream of one connection into messages."""

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._size_max = FRAME_SIZE_MAX + channel.overhead
        self._buffer = bytearray()

    def feed(self, data: bytes) -> Iterator[Message]:
        """Add received bytes and yield the messages that are complete.

        Raises: PeerFault. The reader must not be used after that.
        """
        self._buffer += data
        while len(self._buffer) >= LENGTH_SIZE:
            size = struct.unpack_from(">I", self._buffer)[0]
            if not 0 < size <= self._size_max:
                raise PeerFault(f"invalid frame size: {size} bytes (expected 1 to {self._size_max})")
            if len(self._buffer) < LENGTH_SIZE + size:
                return
            frame = bytes(self._buffer[LENGTH_SIZE : LENGTH_SIZE + size])
            del self._buffer[: LENGTH_SIZE + size]
            yield decode(self._channel.open(frame))


class EncryptedChannel:
    """Encrypts the frames of a connection with ChaCha20-Poly1305, and replaces the keys regularly.

    Each direction has its own keys. TCP delivers in order, so the nonce is a counter that is never sent. If a frame was
    changed, omitted, repeated or reflected, decrypting it fails.

    The first encrypted byte of a frame is a flag that marks the last frame under the current key. After
    such a frame, both ends switch this direction to the next key and delete the old secret. No frame is lost and
    neither end waits; the other direction is not affected. The secrets of a connection cannot be derived from anything
    that is stored elsewhere. So even an attacker who takes over the host cannot decrypt frames under a deleted key.
    Python cannot guarantee that the bytes of an old key are overwritten, only that nothing refers to them any more.

    Source: RFC 8439; the change of keys is like KeyUpdate in TLS 1.3 (RFC 8446, section 4.6.3).
    """

    overhead = OVERHEAD

    def __init__(self, control: bytes, *, is_dialler: bool, now: Callable[[], float] = time.monotonic) -> None:
        """Derive the first keys from `control`, 32 bytes of the handshake. `now` returns seconds of a monotonic
        clock."""
        send_direction, receive_direction = (
            (FROM_DIALLER, FROM_ACCEPTOR) if is_dialler else (FROM_ACCEPTOR, FROM_DIALLER)
        )
        self._now = now
        self._out = _Direction(control, send_direction, now())
        self._in = _Direction(control, receive_direction, now())

    @property
    def epochs(self) -> tuple[int, int]:
        """How often the keys for sending and for receiving have been replaced."""
        return self._out.epoch, self._in.epoch

    def seal(self, frame: bytes) -> bytes:
        """Encrypt a frame."""
        out, now = self._out, self._now()
        is_last = out.needs_new_key(len(frame), now)
        ciphertext = crypto_aead_chacha20poly1305_ietf_encrypt(
            (LAST if is_last else NOT_LAST) + frame, None, out.nonce(), out.key
        )
        out.used(len(frame))
        if is_last:
            out.advance(now)
        return ciphertext

    def open(self, ciphertext: bytes) -> bytes:
        """Decrypt a frame. Raises: PeerFault when it is not from the peer, or out of order."""
        inbound = self._in
        if len(ciphertext) < OVERHEAD:
            raise PeerFault(f"encrypted frame is too short: {len(ciphertext)} bytes (minimum {OVERHEAD})")
        try:
            plaintext = crypto_aead_chacha20poly1305_ietf_decrypt(ciphertext, None, inbound.nonce(), inbound.key)
        except CryptoError:
            raise PeerFault("frame failed authentication: it is forged, corrupted or out of order") from None
        marker, frame = plaintext[:1], plaintext[1:]
        if marker not in (LAST, NOT_LAST):
            raise PeerFault(f"unknown marker {marker[0]} in an encrypted frame")
        inbound.used(len(frame))
        if marker == LAST:
            inbound.advance(self._now())
        return frame


class _Direction:
    """The key, counters and age of one direction."""

    def __init__(self, control: bytes, direction: bytes, now: float) -> None:
        self._direction = direction
        self.epoch = 0
        # Each direction has its own chain of secrets. If one direction is idle, its old secret stays in memory, and
        # must not reveal the keys that the other direction has replaced.
        self._begin(derive(control, CONTROL, direction, 0), now)

    def nonce(self) -> bytes:
        return self._count.to_bytes(NONCE_SIZE, "big")

    def needs_new_key(self, size: int, now: float) -> bool:
        """Return whether a frame of `size` bytes must be the last one under this key."""
        return self._count + 1 >= FRAMES_MAX or self._size + size >= BYTES_MAX or now - self._since >= AGE_MAX_S

    def used(self, size: int) -> None:
        self._count += 1
        self._size += size

    def advance(self, now: float) -> None:
        self.epoch += 1
        self._begin(next_secret(self._secret), now)

    def _begin(self, secret: bytes, now: float) -> None:
        self._secret = secret
        self.key = derive(secret, CONTROL, self._direction, self.epoch)
        self._count = self._size = 0
        self._since = now
