"""Tests what each cipher authenticates, and that it is the standard algorithm."""

import pytest
from nacl.bindings import crypto_aead_chacha20poly1305_ietf_encrypt

from datapath.sleeve import aead
from datapath.sleeve.buffer import Buffer

HEADER, BODY = bytes(range(100, 116)), b"an Ethernet frame"
CIPHERS = (aead.PLAIN, aead.AEGIS, aead.CHACHA)


def key_of(cipher: int) -> bytes:
    return bytes(range(1, 1 + aead.KEY_SIZES[cipher]))


def holding(data: bytes) -> Buffer:
    buffer = Buffer(128)
    buffer.view[: len(data)] = data
    return buffer


def seal(cipher: aead.Aead) -> bytes:
    header, body, out = holding(HEADER), holding(BODY), Buffer(128)
    cipher.seal(*cipher.prepare_seal(header.pointer(0), out.pointer(0), body.pointer(0), len(BODY)))
    return bytes(out.view[: len(BODY) + cipher.tag_size])


def unseal(cipher: aead.Aead, datagram: bytes) -> bytes | None:
    """Return the body of a header and its ciphertext; None if they are not authentic."""
    data, out, size = holding(datagram), Buffer(128), len(datagram) - len(HEADER)
    failed = cipher.open(*cipher.prepare_open(data.pointer(0), data.pointer(len(HEADER)), size, out.pointer(0)))
    return None if failed else bytes(out.view[: size - cipher.tag_size])


@pytest.mark.parametrize("number", CIPHERS)
def test_cipher_authenticates_every_byte_and_plain_mode_only_its_token(number: int) -> None:
    cipher = aead.make(number, key_of(number))
    datagram = HEADER + seal(cipher)
    assert unseal(cipher, datagram) == BODY
    changed = (datagram[:at] + bytes([byte ^ 1]) + datagram[at + 1 :] for at, byte in enumerate(datagram))
    accepted = [at for at, data in enumerate(changed) if unseal(cipher, data) is not None]
    assert accepted == (list(range(len(HEADER + BODY))) if number == aead.PLAIN else [])


@pytest.mark.parametrize("number", CIPHERS)
def test_wiping_overwrites_the_key_with_zeros(number: int) -> None:
    cipher = aead.make(number, key_of(number))
    cipher.wipe()
    assert seal(cipher) == seal(aead.make(number, bytes(aead.KEY_SIZES[number])))


def test_chacha_is_that_of_rfc_8439_with_the_end_of_the_header_as_its_nonce() -> None:
    key = key_of(aead.CHACHA)
    assert seal(aead.make(aead.CHACHA, key)) == crypto_aead_chacha20poly1305_ietf_encrypt(BODY, HEADER, HEADER[4:], key)
