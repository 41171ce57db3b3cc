"""Tests key derivation: both ends get the same keys, each purpose has its own, and they are stable across releases."""

from core.protocol.key_derivation import (
    CONTROL,
    ESP,
    FROM_ACCEPTOR,
    FROM_DIALLER,
    PROBE,
    SLEEVE,
    derive,
    next_secret,
    session_of,
)

SECRET = bytes(range(32))


def test_keys_are_distinct_per_purpose_direction_and_epoch() -> None:
    keys = [
        derive(SECRET, label, direction, epoch)
        for label in (CONTROL, SLEEVE, PROBE, ESP)
        for direction in (FROM_DIALLER, FROM_ACCEPTOR)
        for epoch in (0, 1, 256)
    ]
    everything = [*keys, SECRET, next_secret(SECRET), next_secret(next_secret(SECRET))]
    assert len(dict.fromkeys(everything)) == len(everything)
    assert all(len(key) == 32 for key in everything)


def test_key_derivation_matches_fixed_test_vectors() -> None:
    assert session_of(SECRET) == "80deaec47eb30a62"
    assert derive(SECRET, SLEEVE, FROM_DIALLER, 1).hex()[:16] == "eafbd188bc4f4a60"
    assert next_secret(SECRET).hex()[:16] == "03e2cac8c5777ccc"


def test_session_id_depends_on_the_secret_and_is_not_a_substring_of_it() -> None:
    assert session_of(SECRET) != session_of(next_secret(SECRET))
    assert session_of(SECRET) not in SECRET.hex()
