"""Tests that the keyring holds a session secret while a connection uses it, and for one minute afterwards."""

from adapters.agent.mesh import keyring as module
from adapters.agent.mesh.keyring import GRACE_S, UNUSED_MAX, Keyring
from core.protocol.key_derivation import session_of


class Clock:
    now = 0.0

    def __call__(self) -> float:
        return self.now


def secret(index: int) -> bytes:
    return index.to_bytes(32, "big")


def test_secret_expires_a_minute_after_its_last_connection_closes() -> None:
    clock = Clock()
    keyring = Keyring(clock)
    session = keyring.add(secret(1), "192.0.2.1")
    assert keyring.local_address_of(session) == "192.0.2.1"
    assert session == session_of(secret(1)) == keyring.add(secret(1))
    assert keyring.secret_of("0" * 16) is None
    keyring.discard(session)
    clock.now += 10 * GRACE_S
    assert keyring.secret_of(session) == secret(1), "one connection still uses the secret"
    keyring.discard(session)
    clock.now += GRACE_S - 1
    assert keyring.secret_of(session) == secret(1)
    clock.now += 1
    assert keyring.secret_of(session) is None
    assert not keyring._secrets


def test_secret_that_is_added_again_does_not_expire() -> None:
    clock = Clock()
    keyring = Keyring(clock)
    session = keyring.add(secret(1))
    keyring.discard(session)
    keyring.add(secret(1))
    clock.now += 2 * GRACE_S
    assert keyring.secret_of(session) == secret(1)


def test_prune_removes_expired_secrets_without_a_lookup() -> None:
    clock = Clock()
    keyring = Keyring(clock)
    keyring.discard(keyring.add(secret(1)))
    clock.now += GRACE_S
    keyring.prune()
    assert not keyring._secrets
    assert module.GRACE_S == 60


def test_number_of_unused_secrets_is_bounded_under_connection_churn() -> None:
    keyring = Keyring(Clock())
    kept = keyring.add(secret(0))
    for index in range(1, 3 * UNUSED_MAX):
        keyring.discard(keyring.add(secret(index)))
    assert len(keyring._secrets) == UNUSED_MAX + 1
    assert keyring.secret_of(kept) == secret(0)
    assert keyring.secret_of(session_of(secret(3 * UNUSED_MAX - 1))) is not None, "the newest are kept"


def test_keyring_repr_does_not_reveal_secrets() -> None:
    keyring = Keyring()
    keyring.add(secret(7))
    assert repr(keyring) == "<Keyring of 1 sessions>"
