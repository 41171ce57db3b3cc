"""Tests which password two hosts agree on while the network's password is being changed."""

import pytest

from core.mesh.connections.passwords import Keys, acceptor_key, attempts

NEW, OLD, OTHER = b"new", b"old", b"other"


def agreed_keys(dialler: Keys, acceptor: Keys) -> list[bytes | None]:
    """Return the keys of the handshakes that would succeed, in the order in which they are tried."""
    return [
        attempt.key
        for attempt in attempts(dialler, peer_has_two=len(acceptor) > 1)
        if attempt.key == acceptor_key(acceptor, has_password=attempt.key is not None, wants_new=attempt.wants_new)
    ]


def test_two_hosts_connect_exactly_if_they_have_a_password_in_common() -> None:
    passwords = (NEW, OLD, OTHER, None)
    settings = [(one,) for one in passwords] + [(one, two) for one in passwords for two in passwords if one != two]
    for dialler in settings:
        for acceptor in settings:
            assert set(agreed_keys(dialler, acceptor)) == set(dialler) & set(acceptor), (dialler, acceptor)


@pytest.mark.parametrize("keys", [(NEW, OLD), (NEW, None), (None, OLD)])
def test_hosts_with_both_passwords_prefer_the_new_one(keys: Keys) -> None:
    assert agreed_keys(keys, keys)[0] == keys[0]


def test_key_does_not_appear_in_the_text_of_an_attempt() -> None:
    assert "secret" not in repr(attempts((b"secret",), peer_has_two=False))
