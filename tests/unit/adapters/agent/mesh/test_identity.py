"""Tests what an identity proves. `tests/laws/test_identity_laws.py` has its laws within the handshake."""

from nacl.signing import SigningKey

from adapters.agent.mesh.identity import Identity, verify
from adapters.shared.host_keys import fingerprint, invitation_key
from core.protocol.credentials import Credentials

SEED, SECRET, KEY = b"s" * 32, b"i" * 16, b"k" * 32


def test_proved_fingerprints_are_those_that_the_access_list_and_the_issuer_use() -> None:
    host, invitation = (fingerprint(bytes(key.verify_key)) for key in (SigningKey(SEED), invitation_key(SECRET)))
    assert verify(Identity(SEED, SECRET).prove(b"session", KEY), b"session", KEY) == Credentials(host, invitation)
    assert verify(Identity(SEED).prove(b"session", KEY), b"session", KEY) == Credentials(host, "")


def test_identity_reveals_and_proves_nothing_without_the_session_key() -> None:
    identity = Identity(SEED, SECRET).prove(b"session", KEY)
    assert bytes(SigningKey(SEED).verify_key) not in identity
    assert verify(identity, b"session", b"x" * 32) is None
