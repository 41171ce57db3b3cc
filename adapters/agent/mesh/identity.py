"""Signs and verifies the identities that two agents exchange at the end of their handshake (`handshake.py`).

An identity proves that its sender has a host key, and optionally the secret of an invitation. Both signatures cover the
session and the sender's role, so they are worthless in any other connection. The state machine gets only the
fingerprints of the verified keys, and decides whether they are members (`core.membership.lock`).

If both sides set the flag for it, each sends an encrypted identity directly after its proof:

    context  = role ‖ BLAKE2b(handshake key, transcript)
    identity = host key       ‖ sign("weavenet host key 1" ‖ context)
             ‖ invitation key ‖ sign("weavenet invitation 1" ‖ context ‖ host key)

The invitation key is derived from the secret in the token, which is never sent. Without an invitation, that line is
zeros. The context differs for each connection and side, so a signature cannot be replayed, relayed or reflected. The
transcript covers the flag, so it cannot be stripped.

Source: the SIGMA protocols (Krawczyk, 2003); CertificateVerify in TLS 1.3 (RFC 8446, section 4.4.3).
"""

from nacl.bindings import crypto_aead_chacha20poly1305_ietf_decrypt, crypto_aead_chacha20poly1305_ietf_encrypt
from nacl.exceptions import CryptoError
from nacl.signing import SigningKey, VerifyKey

from adapters.shared.host_keys import fingerprint, invitation_key
from core.protocol.credentials import Credentials

KEY_SIZE, SIGNATURE_SIZE, TAG_SIZE = 32, 64, 16
PROOF_SIZE = KEY_SIZE + SIGNATURE_SIZE
IDENTITY_SIZE = 2 * PROOF_SIZE + TAG_SIZE
"""A public key and a signature for the host, the same or zeros for an invitation, and the authentication tag."""
NO_INVITATION = bytes(PROOF_SIZE)
NONCE = bytes(12)
"""Each key encrypts only one message."""
HOST, INVITATION = b"weavenet host key 1\0", b"weavenet invitation 1\0"
"""Domain separation between the two signatures."""


class Identity:
    """This host's private keys."""

    def __init__(self, seed: bytes, invitation_secret: bytes = b"") -> None:
        self._host = SigningKey(seed)
        self._invitation = invitation_key(invitation_secret) if invitation_secret else None
        invitation = "" if self._invitation is None else fingerprint(bytes(self._invitation.verify_key))
        self.credentials = Credentials(fingerprint(bytes(self._host.verify_key)), invitation)

    def prove(self, context: bytes, key: bytes) -> bytes:
        """Return the identity to send. `context` names the session and our role, and `key` encrypts the identity."""
        public_key = bytes(self._host.verify_key)
        invitation = self._invitation and _proof(self._invitation, INVITATION + context + public_key)
        plaintext = _proof(self._host, HOST + context) + (invitation or NO_INVITATION)
        return crypto_aead_chacha20poly1305_ietf_encrypt(plaintext, None, NONCE, key)


def verify(identity: bytes, context: bytes, key: bytes) -> Credentials | None:
    """Return what a result of `Identity.prove` proves; None if any part of it is invalid."""
    assert len(identity) == IDENTITY_SIZE, "a whole identity"
    try:
        plaintext = crypto_aead_chacha20poly1305_ietf_decrypt(identity, None, NONCE, key)
        host, invitation = plaintext[:PROOF_SIZE], plaintext[PROOF_SIZE:]
        host_key = _signer(host, HOST + context)
        if invitation == NO_INVITATION:
            return Credentials(host_key)
        return Credentials(host_key, _signer(invitation, INVITATION + context + host[:KEY_SIZE]))
    except CryptoError:
        return None


def _proof(key: SigningKey, message: bytes) -> bytes:
    return bytes(key.verify_key) + key.sign(message).signature


def _signer(proof: bytes, message: bytes) -> str:
    """Return the fingerprint of the key that has signed a message. Raises: CryptoError."""
    VerifyKey(proof[:KEY_SIZE]).verify(message, proof[KEY_SIZE:])
    return fingerprint(proof[:KEY_SIZE])
