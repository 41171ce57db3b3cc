"""Tests that libsodium's group arithmetic matches that of the package `spake2`."""

from spake2 import SPAKE2_A, SPAKE2_B

from adapters.agent.mesh.ed25519 import PARAMETERS
from adapters.agent.mesh.handshake import (
    ACCEPTOR,
    DIALLER,
)

KEY = b"k" * 32


def test_fast_group_arithmetic_interoperates_with_the_spake2_package() -> None:
    fast = SPAKE2_A(KEY, idA=DIALLER, idB=ACCEPTOR, params=PARAMETERS)
    plain = SPAKE2_B(KEY, idA=DIALLER, idB=ACCEPTOR)
    share_a, share_b = fast.start(), plain.start()
    assert fast.finish(share_b) == plain.finish(share_a)
    backwards = SPAKE2_A(KEY, idA=DIALLER, idB=ACCEPTOR)
    fast = SPAKE2_B(KEY, idA=DIALLER, idB=ACCEPTOR, params=PARAMETERS)
    share_a, share_b = backwards.start(), fast.start()
    assert backwards.finish(share_b) == fast.finish(share_a)
