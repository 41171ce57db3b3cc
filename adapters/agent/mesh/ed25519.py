"""The elliptic curve group of SPAKE2, Ed25519, computed by libsodium. `handshake.py` uses it.

The package `spake2` contains the protocol and its own implementation of the group, in pure Python. The running time of
that implementation depends on the password, so an attacker who measures many connections could rule out guesses without
trying them. libsodium takes the same time for every scalar, and is much faster. The bytes on the wire are identical: a
test runs both implementations against each other.
"""

from collections.abc import Callable

from nacl.bindings import (
    crypto_core_ed25519_add,
    crypto_core_ed25519_is_valid_point,
    crypto_scalarmult_ed25519_base_noclamp,
    crypto_scalarmult_ed25519_noclamp,
)
from spake2.ed25519_group import Ed25519Group
from spake2.params import _Params

SCALAR_SIZE = 32
ELEMENT_SIZE = 32


class Element:
    """A point of the prime-order subgroup."""

    __slots__ = ("_encoded",)

    def __init__(self, encoded: bytes) -> None:
        self._encoded = encoded

    def scalarmult(self, scalar: int) -> Element:
        """Return the point times a scalar. Raises: nacl.exceptions.RuntimeError if that is the neutral element."""
        return Element(crypto_scalarmult_ed25519_noclamp(_scalar_bytes(scalar), self._encoded))

    def add(self, other: Element) -> Element:
        return Element(crypto_core_ed25519_add(self._encoded, other._encoded))

    def to_bytes(self) -> bytes:
        """Return the canonical encoding, 32 bytes."""
        return self._encoded


class _Base:
    """The generator. Multiplying it is faster than multiplying other points."""

    def scalarmult(self, scalar: int) -> Element:
        return Element(crypto_scalarmult_ed25519_base_noclamp(_scalar_bytes(scalar)))


class _Group:
    """The interface that `spake2` expects of a group."""

    Base = _Base()
    scalar_size_bytes = SCALAR_SIZE
    element_size_bytes = ELEMENT_SIZE

    def random_scalar(self, entropy: Callable[[int], bytes]) -> int:
        return int(Ed25519Group.random_scalar(entropy))

    def password_to_scalar(self, password: bytes) -> int:
        return int(Ed25519Group.password_to_scalar(password))

    def arbitrary_element(self, seed: bytes) -> Element:
        return Element(Ed25519Group.arbitrary_element(seed).to_bytes())

    def bytes_to_element(self, data: bytes) -> Element:
        assert is_element(data), "the caller must validate the element"
        return Element(data)


def is_element(data: bytes) -> bool:
    """Return whether `data` is the canonical encoding of a point of the subgroup other than the neutral element."""
    return len(data) == ELEMENT_SIZE and bool(crypto_core_ed25519_is_valid_point(data))


def _scalar_bytes(scalar: int) -> bytes:
    return (scalar % int(Ed25519Group.order())).to_bytes(SCALAR_SIZE, "little")


PARAMETERS = _Params(_Group())
"""The group and the blinding elements M and N. They come from `spake2`; their discrete logarithms are unknown."""
