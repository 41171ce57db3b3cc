"""Tests the edges of the token format. `tests/laws/test_identity_laws.py` has its laws."""

import os

import pytest

from adapters.shared.command_line import Failure
from adapters.shared.join_token import decode, encode


@pytest.mark.parametrize("address", ["host2", "192.0.2.1:7000", "[fd00::1]:6783", "::1"])
def test_address_may_be_edited_by_hand(address: str) -> None:
    assert decode(encode("secret", "host1").replace("host1", address)) == ("secret", address)


def test_any_mistyped_character_of_the_secret_is_detected() -> None:
    token = encode("secret", "host1")
    for at in range(len("weave1-"), token.index("@")):
        with pytest.raises(Failure, match="incomplete or mistyped"):
            decode(token[:at] + ("B" if token[at] == "A" else "A") + token[at + 1 :])


@pytest.mark.parametrize("token", [encode("", "host1"), encode("secret", ""), encode("secret", "--option")])
def test_token_without_a_password_or_a_usable_address_is_refused(token: str) -> None:
    with pytest.raises(Failure, match="incomplete or mistyped"):
        decode(token)


def test_password_that_is_not_utf_8_survives() -> None:
    password = os.fsdecode(b"caf\xe9")
    assert decode(encode(password, "host1")) == (password, "host1")
