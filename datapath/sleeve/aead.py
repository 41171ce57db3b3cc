"""Authenticated encryption of single datagrams: AEGIS-128L, ChaCha20-Poly1305, or no cipher at all.

`make` returns an `Aead`, a cipher with a key. Encoder and decoder call it for each datagram. The datagram's header, 16
bytes, is the nonce, so the encoder must never produce the same header twice under one key.

The functions take C pointers, because PyNaCl's own functions copy the data and take ten times as long. Source: RFC
8439; draft-irtf-cfrg-aegis-aead; measured in issue 4.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from nacl._sodium import ffi, lib

PLAIN, AEGIS, CHACHA = 0, 1, 2
"""Ciphers, by their numbers in headers."""
HEADER_SIZE = 16
"""Bytes of a datagram's header."""
TOKEN_SIZE = 8
"""Bytes of the secret token behind an unencrypted body. Somebody who cannot read the datagrams cannot forge them."""
TAG_SIZES = {PLAIN: TOKEN_SIZE, AEGIS: 32, CHACHA: 16}
"""Bytes behind a body, by cipher."""
KEY_SIZES = {PLAIN: TOKEN_SIZE, AEGIS: 16, CHACHA: 32}
"""Bytes of a key, by cipher."""
CHACHA_NONCE_AT = 4
"""Offset of ChaCha20's nonce: the last 12 bytes of the header, which contain the counter. All 16 are authenticated."""
CPU_INFO = Path("/proc/cpuinfo")

# Without this call, the library computes all ciphers in plain C, which makes AEGIS sixty times as slow.
if lib.sodium_init() < 0:
    raise ImportError("cannot initialise libsodium")

Pointer = Any
"""`unsigned char *` of cffi, which has no types."""
Arguments = tuple[Any, ...]
"""Arguments of a C function. They contain the key, so they must not be kept longer than the `Aead`."""
RUNS_MAX = 64
"""Limit on the shapes of runs for which a key caches arguments. A tunnel uses a few; each needs some 10 KB."""


class Native(NamedTuple):
    """What C code needs to use a cipher (`ordinary_frames`)."""

    key: int
    """Address of the key, or of the token. Valid until `Aead.wipe`."""
    seal: int = 0
    """Address of the function that encrypts; 0 if there is no cipher."""
    open: int = 0
    """Address of the function that decrypts; 0 if there is no cipher."""
    data_size: int = 0
    """How many bytes of the header are authenticated as additional data."""
    nonce_at: int = 0
    """Offset of the nonce in the header."""


@dataclass(frozen=True, slots=True, eq=False)
class Aead:
    """A cipher with a key."""

    cipher: int
    """`PLAIN`, `AEGIS` or `CHACHA`."""
    tag_size: int
    """Bytes behind the body."""
    prepare_seal: Callable[[Pointer, Pointer, Pointer, int], Arguments]
    """Takes header, output, body and its size; returns the arguments for `seal`. They can be used any number of times:
    a prepared tuple saves a third of the time of a call."""
    seal: Callable[..., object]
    """Encrypts a body; writes its size + `tag_size` bytes. Body and output must not overlap."""
    prepare_open: Callable[[Pointer, Pointer, int, Pointer], Arguments]
    """Takes header, encrypted body, its size with tag, and output; returns the arguments for `open`."""
    open: Callable[..., int]
    """Decrypts a body; returns 0 when it is authentic. Otherwise the output is undefined."""
    wipe: Callable[[], None]
    """Overwrites the key; nothing else may be called afterwards."""
    native: Native
    token: bytes = b""
    """The token behind each unencrypted body; empty if there is a cipher."""
    prepared_runs: dict[tuple[int, int, int], list[Any]] = field(default_factory=dict)
    """Cached arguments for whole runs, see `prepared_run`."""

    def prepared_run(self, *key: int) -> list[Any]:
        """Return the cached list for runs of a shape. A new one is empty, and the caller fills it."""
        assert len(key) == 3, "a shape has three dimensions"
        found = self.prepared_runs.get(key)
        if found is None:
            if len(self.prepared_runs) >= RUNS_MAX:
                self.prepared_runs.clear()
            found = self.prepared_runs[key] = []
        return found


def make(cipher: int, key: bytes) -> Aead:
    """Return a cipher with a key of `KEY_SIZES` bytes."""
    assert len(key) == KEY_SIZES[cipher], "the key size must match the cipher"
    return _MAKERS[cipher](key)


@cache
def is_aegis_fast() -> bool:
    """Say whether this machine has AES in hardware and the library supports AEGIS; otherwise ChaCha20 is faster."""
    if not hasattr(lib, "crypto_aead_aegis128l_encrypt"):
        return False
    for line in CPU_INFO.read_text(errors="replace").splitlines():
        name, _, words = line.partition(":")
        if name.strip() in ("flags", "Features"):
            return "aes" in words.split()
    return False


def _wiper(held: Pointer) -> Callable[[], None]:
    return lambda: lib.sodium_memzero(held, len(held))


def _address(held: Pointer) -> int:
    return int(ffi.cast("uintptr_t", held))


@cache
def _function(name: str) -> int:
    return _address(ffi.addressof(lib, f"crypto_aead_{name}"))


def _aegis(key: bytes) -> Aead:
    held, null = ffi.new("unsigned char[]", key), ffi.NULL
    encrypt, decrypt = lib.crypto_aead_aegis128l_encrypt, lib.crypto_aead_aegis128l_decrypt

    def prepare_seal(header: Pointer, sealed: Pointer, body: Pointer, size: int) -> Arguments:
        return sealed, null, body, size, null, 0, null, header, held

    def prepare_open(header: Pointer, sealed: Pointer, size: int, body: Pointer) -> Arguments:
        return body, null, null, sealed, size, null, 0, header, held

    native = Native(_address(held), _function("aegis128l_encrypt"), _function("aegis128l_decrypt"))
    return Aead(AEGIS, TAG_SIZES[AEGIS], prepare_seal, encrypt, prepare_open, decrypt, _wiper(held), native)


def _chacha(key: bytes) -> Aead:
    held, null = ffi.new("unsigned char[]", key), ffi.NULL
    encrypt, decrypt = lib.crypto_aead_chacha20poly1305_ietf_encrypt, lib.crypto_aead_chacha20poly1305_ietf_decrypt

    def prepare_seal(header: Pointer, sealed: Pointer, body: Pointer, size: int) -> Arguments:
        return sealed, null, body, size, header, HEADER_SIZE, null, header + CHACHA_NONCE_AT, held

    def prepare_open(header: Pointer, sealed: Pointer, size: int, body: Pointer) -> Arguments:
        return body, null, null, sealed, size, header, HEADER_SIZE, header + CHACHA_NONCE_AT, held

    seal, open_ = _function("chacha20poly1305_ietf_encrypt"), _function("chacha20poly1305_ietf_decrypt")
    native = Native(_address(held), seal, open_, HEADER_SIZE, CHACHA_NONCE_AT)
    return Aead(CHACHA, TAG_SIZES[CHACHA], prepare_seal, encrypt, prepare_open, decrypt, _wiper(held), native)


def _plain(key: bytes) -> Aead:
    held = ffi.new("unsigned char[]", key)
    move, compare = ffi.memmove, lib.sodium_memcmp

    def prepare_seal(_: Pointer, sealed: Pointer, body: Pointer, size: int) -> Arguments:
        return sealed, body, size

    def seal(sealed: Pointer, body: Pointer, size: int) -> None:
        move(sealed, body, size)
        move(sealed + size, held, TOKEN_SIZE)

    def prepare_open(_: Pointer, sealed: Pointer, size: int, body: Pointer) -> Arguments:
        return sealed, size - TOKEN_SIZE, body

    def open_(sealed: Pointer, size: int, body: Pointer) -> int:
        if size < 0 or compare(sealed + size, held, TOKEN_SIZE) != 0:
            return -1
        move(body, sealed, size)
        return 0

    return Aead(PLAIN, TOKEN_SIZE, prepare_seal, seal, prepare_open, open_, _wiper(held), Native(_address(held)), key)


_MAKERS: dict[int, Callable[[bytes], Aead]] = {PLAIN: _plain, AEGIS: _aegis, CHACHA: _chacha}
