"""Authenticated encryption of datagrams with AEGIS-128L or ChaCha20-Poly1305, and an unencrypted mode.

`make` returns an `Aead`, which the encoder and decoder call for each datagram. The 16-byte datagram header is the
nonce, so the encoder must never produce the same header twice under one key. In the unencrypted mode, a secret token
follows the body, so that off-path attackers cannot forge datagrams.

libsodium is called with C pointers, because PyNaCl's wrappers copy the data and take ten times as long. Source: RFC
8439; draft-irtf-cfrg-aegis-aead.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cache
from typing import Any, NamedTuple

from nacl._sodium import ffi, lib

from datapath.cpu_features import has_aegis_instructions

PLAIN, AEGIS, CHACHA = 0, 1, 2
"""The cipher IDs in datagram headers."""
HEADER_SIZE = 16
"""The size of a datagram header in bytes."""
TOKEN_SIZE = 8
"""The size of the secret token that follows a plaintext body. It prevents off-path attackers from forging datagrams."""
TAG_SIZES = {PLAIN: TOKEN_SIZE, AEGIS: 32, CHACHA: 16}
"""The size of the authentication tag or token in bytes, by cipher."""
KEY_SIZES = {PLAIN: TOKEN_SIZE, AEGIS: 16, CHACHA: 32}
"""The key size in bytes, by cipher."""
CHACHA_NONCE_AT = 4
"""Offset of ChaCha20's nonce: the last 12 bytes of the header, which contain the counter. All 16 are authenticated."""

# Without this call, libsodium uses its portable implementations, which makes AEGIS sixty times slower.
if lib.sodium_init() < 0:
    raise ImportError("cannot initialise libsodium")

Pointer = Any
"""A cffi `unsigned char *`; cffi has no type annotations."""
Arguments = tuple[Any, ...]
"""Arguments of a C function. They contain the key, so they must not be kept longer than the `Aead`."""
RUNS_MAX = 64
"""The maximum number of run shapes for which a key caches arguments. A tunnel uses a few, of about 10 KB each."""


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
    """The size of the tag that follows the body."""
    prepare_seal: Callable[[Pointer, Pointer, Pointer, int], Arguments]
    """Takes the header, output, body and body size, and returns the arguments for `seal`. They are reusable, which
    saves a third of the cost of a call."""
    seal: Callable[..., object]
    """Encrypts a body; writes its size + `tag_size` bytes. Body and output must not overlap."""
    prepare_open: Callable[[Pointer, Pointer, int, Pointer], Arguments]
    """Takes the header, ciphertext, its size including the tag, and the output, and returns the arguments for
    `open`."""
    open: Callable[..., int]
    """Decrypts a body; returns 0 when it is authentic. Otherwise the output is undefined."""
    wipe: Callable[[], None]
    """Overwrites the key; nothing else may be called afterwards."""
    native: Native
    token: bytes = b""
    """The token that follows each plaintext body; empty if there is a cipher."""
    prepared_runs: dict[tuple[int, int, int], list[Any]] = field(default_factory=dict)
    """Cached arguments for whole runs, see `prepared_run`."""

    def prepared_run(self, *key: int) -> list[Any]:
        """Return the cached list for runs of a shape. A new one is empty, and the caller fills it."""
        assert len(key) == 3, "a shape has three dimensions"
        arguments = self.prepared_runs.get(key)
        if arguments is None:
            if len(self.prepared_runs) >= RUNS_MAX:
                self.prepared_runs.clear()
            arguments = self.prepared_runs[key] = []
        return arguments


def make(cipher: int, key: bytes) -> Aead:
    """Return a cipher with a key of `KEY_SIZES` bytes."""
    assert len(key) == KEY_SIZES[cipher], "the key size must match the cipher"
    return _CONSTRUCTORS[cipher](key)


@cache
def is_aegis_fast() -> bool:
    """Return whether libsodium has AEGIS, and accelerates it on this CPU. Otherwise ChaCha20 is faster."""
    return hasattr(lib, "crypto_aead_aegis128l_encrypt") and has_aegis_instructions()


def _wiper(key_buffer: Pointer) -> Callable[[], None]:
    return lambda: lib.sodium_memzero(key_buffer, len(key_buffer))


def _address(key_buffer: Pointer) -> int:
    return int(ffi.cast("uintptr_t", key_buffer))


@cache
def _function(name: str) -> int:
    return _address(ffi.addressof(lib, f"crypto_aead_{name}"))


def _aegis(key: bytes) -> Aead:
    key_buffer, null = ffi.new("unsigned char[]", key), ffi.NULL
    encrypt, decrypt = lib.crypto_aead_aegis128l_encrypt, lib.crypto_aead_aegis128l_decrypt

    def prepare_seal(header: Pointer, ciphertext: Pointer, body: Pointer, size: int) -> Arguments:
        return ciphertext, null, body, size, null, 0, null, header, key_buffer

    def prepare_open(header: Pointer, ciphertext: Pointer, size: int, body: Pointer) -> Arguments:
        return body, null, null, ciphertext, size, null, 0, header, key_buffer

    native = Native(_address(key_buffer), _function("aegis128l_encrypt"), _function("aegis128l_decrypt"))
    return Aead(AEGIS, TAG_SIZES[AEGIS], prepare_seal, encrypt, prepare_open, decrypt, _wiper(key_buffer), native)


def _chacha(key: bytes) -> Aead:
    key_buffer, null = ffi.new("unsigned char[]", key), ffi.NULL
    encrypt, decrypt = lib.crypto_aead_chacha20poly1305_ietf_encrypt, lib.crypto_aead_chacha20poly1305_ietf_decrypt

    def prepare_seal(header: Pointer, ciphertext: Pointer, body: Pointer, size: int) -> Arguments:
        return ciphertext, null, body, size, header, HEADER_SIZE, null, header + CHACHA_NONCE_AT, key_buffer

    def prepare_open(header: Pointer, ciphertext: Pointer, size: int, body: Pointer) -> Arguments:
        return body, null, null, ciphertext, size, header, HEADER_SIZE, header + CHACHA_NONCE_AT, key_buffer

    seal, open_ = _function("chacha20poly1305_ietf_encrypt"), _function("chacha20poly1305_ietf_decrypt")
    native = Native(_address(key_buffer), seal, open_, HEADER_SIZE, CHACHA_NONCE_AT)
    return Aead(CHACHA, TAG_SIZES[CHACHA], prepare_seal, encrypt, prepare_open, decrypt, _wiper(key_buffer), native)


def _plain(key: bytes) -> Aead:
    key_buffer = ffi.new("unsigned char[]", key)
    move, compare = ffi.memmove, lib.sodium_memcmp

    def prepare_seal(_: Pointer, ciphertext: Pointer, body: Pointer, size: int) -> Arguments:
        return ciphertext, body, size

    def seal(ciphertext: Pointer, body: Pointer, size: int) -> None:
        move(ciphertext, body, size)
        move(ciphertext + size, key_buffer, TOKEN_SIZE)

    def prepare_open(_: Pointer, ciphertext: Pointer, size: int, body: Pointer) -> Arguments:
        return ciphertext, size - TOKEN_SIZE, body

    def open_(ciphertext: Pointer, size: int, body: Pointer) -> int:
        if size < 0 or compare(ciphertext + size, key_buffer, TOKEN_SIZE) != 0:
            return -1
        move(body, ciphertext, size)
        return 0

    return Aead(
        PLAIN,
        TOKEN_SIZE,
        prepare_seal,
        seal,
        prepare_open,
        open_,
        _wiper(key_buffer),
        Native(_address(key_buffer)),
        key,
    )


_CONSTRUCTORS: dict[int, Callable[[bytes], Aead]] = {PLAIN: _plain, AEGIS: _aegis, CHACHA: _chacha}
