"""Derives a tunnel's keys from the secret of the two agents' handshake, and rotates them every hour.

Each direction has a hash ratchet with one secret per key period (epoch). The next secret is derived from the current
one, which is then wiped, so a stolen key does not decrypt earlier traffic.

Rekeying needs no messages, because each datagram header carries the low bits of the epoch. The receiver keeps the keys
of the previous, current and next epochs, and advances when an authentic datagram of the next epoch arrives. A sender
may be at most one epoch ahead of what its receiver has seen.

Source: the structure of HKDF (RFC 5869) with BLAKE2b (RFC 7693); the symmetric ratchet of Signal's Double Ratchet.
"""

from hashlib import blake2b

from datapath.sleeve import aead, datagram
from datapath.sleeve.aead import Aead

SECRET_SIZE = 32
"""Bytes of a link secret, and of every secret derived from it."""
EPOCH_MASK = 3
"""Selects the bits of the epoch that headers contain."""
EPOCH_MAX = 1 << 20
"""Limit on the epochs of one link; with one epoch an hour, it takes a century to get there."""
ROTATION_MS = 3_600_000
"""The maximum duration of an epoch."""
ROTATION_DATAGRAMS = 1 << 32
"""The maximum number of datagrams per epoch, which is far below the per-key limit of every cipher."""
ROTATION_MS_MIN = 60_000
"""The minimum duration of an epoch, because the receiver must see at least one datagram of each."""
DIALLER, ACCEPTOR = b"o", b"i"
"""The labels of the two directions: from the host that dialled the connection, and from the host that accepted it."""
TAG_SIZE = 8
"""The size of the public tag that identifies a session and a direction."""


def direction_of(*, outbound: bool) -> bytes:
    """Return the direction in which one end sends; `outbound` is whether that end has opened the connection."""
    return DIALLER if outbound else ACCEPTOR


def tag(session: str, direction: bytes) -> bytes:
    """Return the public tag that names a session and a direction, 8 bytes."""
    return blake2b(session.encode() + direction, digest_size=TAG_SIZE, person=b"weave tag").digest()


def probe_key(secret: bytes | bytearray, direction: bytes) -> bytes:
    """Return the key that authenticates probes through VXLAN in a direction, 32 bytes."""
    return blake2b(direction + bytes(4), digest_size=32, key=secret, person=b"weave probe").digest()


class Chain:
    """The hash ratchet for one direction of a tunnel."""

    def __init__(self, secret: bytes | bytearray, direction: bytes, epoch: int, *, is_sealed: bool) -> None:
        assert 0 <= epoch < EPOCH_MAX, "the epoch is out of range"
        first = blake2b(direction + bytes(4), digest_size=SECRET_SIZE, key=secret, person=b"weave sleeve").digest()
        self._secret = bytearray(first)
        self._is_sealed = is_sealed
        self.epoch = 0
        """The epoch of the current secret."""
        for _ in range(epoch):
            self.advance()

    def advance(self) -> None:
        """Go to the next epoch and overwrite the old secret. Unencrypted tunnels always stay in epoch 0."""
        if self._is_sealed:
            self._secret[:] = blake2b(digest_size=SECRET_SIZE, key=self._secret, person=b"weave next").digest()
            self.epoch += 1

    def aead(self, cipher: int) -> Aead:
        """Return a cipher with its key for the current epoch."""
        person = b"weave key %d" % cipher
        key = blake2b(digest_size=aead.KEY_SIZES[cipher], key=self._secret, person=person).digest()
        return aead.make(cipher, key)

    def wipe(self) -> None:
        """Overwrite the secret."""
        self._secret[:] = bytes(len(self._secret))


class SendKeys:
    """The key for sending."""

    def __init__(self, chain: Chain, cipher: int, now_ms: int) -> None:
        self._chain = chain
        self._since_ms = now_ms
        self._since_count = 0
        self.aead = chain.aead(cipher)
        """The cipher in use, with the key of the current epoch."""
        self.name = datagram.key_name(cipher, chain.epoch)
        """The header bits that identify the key."""

    @property
    def epoch(self) -> int:
        """The epoch of the key in use."""
        return self._chain.epoch

    def use(self, cipher: int) -> None:
        """Switch to another cipher within the epoch. It has a different key, so reusing nonces is safe."""
        old, self.aead = self.aead, self._chain.aead(cipher)
        self.name = datagram.key_name(cipher, self._chain.epoch)
        old.wipe()

    def is_rotation_due(self, now_ms: int, count: int) -> bool:
        """Return whether it is time for the next epoch; `count` is the number of all datagrams encrypted so far."""
        age_ms = now_ms - self._since_ms
        if self.aead.cipher == aead.PLAIN or age_ms < ROTATION_MS_MIN or self.epoch + 1 >= EPOCH_MAX:
            return False
        return age_ms >= ROTATION_MS or count - self._since_count >= ROTATION_DATAGRAMS

    def rotate(self, now_ms: int, count: int) -> None:
        """Go to the next epoch. Call this only while the neighbour confirms that it receives our datagrams."""
        self._since_ms, self._since_count = now_ms, count
        self._chain.advance()
        self.use(self.aead.cipher)

    def wipe(self) -> None:
        """Overwrite all secrets and keys."""
        self._chain.wipe()
        self.aead.wipe()


class ReceiveKeys:
    """The keys for receiving: those of the sender's current epoch as far as known, of the previous one and the next."""

    def __init__(self, chain: Chain, ciphers: tuple[int, ...]) -> None:
        self._ciphers = ciphers
        self._chain = chain
        self._slots: dict[int, dict[int, Aead]] = {}
        self._fill(chain.epoch)
        if ciphers != (aead.PLAIN,):
            chain.advance()
            self._fill(chain.epoch)

    @property
    def epoch(self) -> int:
        """The highest epoch from which an authentic datagram has come."""
        return self._chain.epoch - (self._ciphers != (aead.PLAIN,))

    def find(self, cipher: int, low_bits: int) -> Aead | None:
        """Return the cipher for a header; None when its cipher or epoch is not acceptable."""
        slot = self._slots.get(low_bits)
        return None if slot is None else slot.get(cipher)

    def heard(self, low_bits: int) -> bool:
        """Record an authentic datagram from an epoch; return whether that started a new epoch."""
        if low_bits != self._chain.epoch & EPOCH_MASK or self._ciphers == (aead.PLAIN,):
            return False
        self._chain.advance()
        # Drop the oldest of the three keys: its low bits now mean the epoch after the next one.
        self._forget(self._chain.epoch - 3)
        self._fill(self._chain.epoch)
        return True

    def wipe(self) -> None:
        """Overwrite all secrets and keys."""
        self._chain.wipe()
        for slot in self._slots.values():
            for cipher in slot.values():
                cipher.wipe()
        self._slots.clear()

    def _fill(self, epoch: int) -> None:
        self._slots[epoch & EPOCH_MASK] = {cipher: self._chain.aead(cipher) for cipher in self._ciphers}

    def _forget(self, epoch: int) -> None:
        for cipher in self._slots.pop(epoch & EPOCH_MASK, {}).values():
            cipher.wipe()
