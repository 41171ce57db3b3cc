"""Derives the traffic keys of two neighbours from their shared secret.

These functions are pure. The handshake produces the secrets and the keyring stores them. Each purpose has its own label
for domain separation, and each direction has its own key to prevent reflection. `next_secret` is a one-way ratchet: a
later secret does not reveal earlier traffic.

Source: HKDF's expansion (RFC 5869), with BLAKE2b's key and personalisation (RFC 7693) in place of HMAC.
"""

from hashlib import blake2b

SECRET_SIZE = 32
"""The size of secrets and keys in bytes, as ChaCha20 and BLAKE2b require."""
SESSION_SIZE = 8
"""The size of a session ID in bytes. With a few thousand sessions, the probability of a collision is about 10^-12. The
ID reveals nothing about the secret."""
EPOCH_MAX = (1 << 32) - 1
"""Four bytes. At one epoch an hour they last 490,000 years."""

FROM_DIALLER = b"o"
"""Direction: from the side that dialled."""
FROM_ACCEPTOR = b"i"
"""Direction: from the side that accepted."""

STREAM_PREAMBLE = b"frame"
"""The first bytes of a `stream` connection, followed by a tag for the session and direction. They have the same length
as `weave`, which starts a control connection."""
STREAM_TAG_SIZE = 8
"""Bytes of that tag; see `datapath.sleeve.keys.tag`."""

CONTROL = b"weave control"
SLEEVE = b"weave sleeve"
PROBE = b"weave probe"
ESP = b"weave esp"
_SESSION = b"weave session"
_NEXT = b"weave next"


def session_of(secret: bytes) -> str:
    """Return the public session ID of a secret: 16 hex digits, identical at both ends."""
    assert len(secret) == SECRET_SIZE, "a whole secret"
    return blake2b(secret, digest_size=SESSION_SIZE, person=_SESSION).hexdigest()


def derive(secret: bytes, label: bytes, direction: bytes, epoch: int, size: int = SECRET_SIZE) -> bytes:
    """Return the key of one use, direction and epoch (0 to `EPOCH_MAX`); `size` is at most 64 bytes."""
    assert len(secret) == SECRET_SIZE, "a whole secret"
    assert direction in (FROM_DIALLER, FROM_ACCEPTOR), "one of two"
    return blake2b(direction + epoch.to_bytes(4, "big"), digest_size=size, key=secret, person=label).digest()


def next_secret(secret: bytes) -> bytes:
    """Return the secret of the next epoch (32 bytes)."""
    assert len(secret) == SECRET_SIZE, "a whole secret"
    return blake2b(b"", digest_size=SECRET_SIZE, key=secret, person=_NEXT).digest()
