"""The handshake with a Weave Net router. `tests/migration` checks that the real one accepts it."""

import hashlib
import socket

import pytest
from nacl.bindings import crypto_box_beforenm, crypto_box_keypair, crypto_secretbox_open

from adapters.shared.weave_net.handshake import join_and_leave

FEATURES = (
    b"\x0e\xff\x81\x04\x01\x02\xff\x82\x00\x01\x0c\x01\x0c\x00\x00Z\xff\x82\x00\x05\x0fPeerNameFlavour\x03mac"
    b"\x04Name\x1102:77:65:61:76:65\x08NickName\x12weavenet-transient\x03UID\x011\x06ConnID\x011"
)
"""Weave Net 2.8.1 has accepted these bytes."""


def sent_to(response: bytes, password: bytes) -> bytes:
    client, router = socket.socketpair()
    with client, router, router.makefile("rb") as stream:
        router.sendall(response)
        router.shutdown(socket.SHUT_WR)
        join_and_leave(client, password)
        return stream.read()


def test_handshake_without_a_password_sends_the_features_in_plaintext() -> None:
    assert sent_to(b"weave\x01\x02\x00gossip", b"") == b"weave\x02\x02\x00" + len(FEATURES).to_bytes(4) + FEATURES


def test_handshake_with_a_password_encrypts_the_features_with_the_session_key() -> None:
    public, private = crypto_box_keypair()
    sent = sent_to(b"weave\x01\x02\x01" + public, b"secret")
    header, their_public, length, ciphertext = sent[:8], sent[8:40], sent[40:44], sent[44:]
    key = hashlib.sha256(crypto_box_beforenm(their_public, private) + b"secret").digest()
    assert (header, int.from_bytes(length)) == (b"weave\x02\x02\x01", len(ciphertext))
    assert crypto_secretbox_open(ciphertext, b"\xc0" + bytes(23), key) == FEATURES


@pytest.mark.parametrize(("response", "password"), [(b"", b""), (b"weave\x01\x02\x00", b"x"), (b"weave\1\2\1", b"")])
def test_closed_connection_or_encryption_mismatch_fails_the_handshake(response: bytes, password: bytes) -> None:
    with pytest.raises(ConnectionError, match="refused the handshake"):
        sent_to(response, password)
