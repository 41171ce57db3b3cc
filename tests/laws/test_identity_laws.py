"""Laws of the identities in the handshake, and of the tokens that carry invitations."""

import random
from collections.abc import Callable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from nacl.bindings import crypto_aead_chacha20poly1305_ietf_decrypt, crypto_aead_chacha20poly1305_ietf_encrypt

from adapters.agent.mesh.handshake import (
    HAS_IDENTITY,
    PROOF_SIZE,
    SHARE_SIZE,
    Handshake,
    HandshakeSucceeded,
)
from adapters.agent.mesh.identity import IDENTITY_SIZE, NONCE, Identity, verify
from adapters.agent.mesh.identity import PROOF_SIZE as SIGNED_SIZE
from adapters.shared import join_token
from adapters.shared.command_line import Failure
from adapters.shared.join_token import Invitation
from core.protocol.credentials import Credentials
from tests.unit.adapters.agent.mesh.greeting import PREAMBLE_SIZE

KEY = bytes(range(32))
SEEDS = st.binary(min_size=32, max_size=32)
SECRETS = st.binary(min_size=16, max_size=16)
IDENTITIES = st.builds(Identity, SEEDS, st.just(b"") | SECRETS)
INVITED = st.builds(Identity, SEEDS, SECRETS)
INVITATIONS = st.builds(Invitation, SECRETS, SECRETS.map(bytes.hex))
PASSWORDS = st.text(st.characters(exclude_characters="\0", exclude_categories=["Cs"]), min_size=1, max_size=50)
SENT_SIZE = PREAMBLE_SIZE + SHARE_SIZE + PROOF_SIZE + IDENTITY_SIZE
FLAGS_AT = 7
Change = Callable[[int, int, int], int]
"""Takes the index of the sender (0 for the dialler), the offset of a byte in what it sends, and the byte."""
quick = settings(max_examples=40)


def shake_hands(
    dialler: Identity | None, acceptor: Identity | None, change: Change = lambda _sender, _at, byte: byte
) -> tuple[list[object], list[bytes]]:
    """Return the outcomes at the dialler and the acceptor, and the bytes that each has sent."""
    entropy = random.Random(1).randbytes
    ends = [
        Handshake(is_dialler=True, key=KEY, identity=dialler, entropy=entropy),
        Handshake(is_dialler=False, key=KEY, identity=acceptor, entropy=entropy),
    ]
    sent, read = [ends[0].begin(), ends[1].begin()], [0, 0]
    for _ in range(4):
        for receiver, end in enumerate(ends):
            sender = 1 - receiver
            while end.outcome is None and len(sent[sender]) - read[sender] >= end.wants:
                span = range(read[sender], read[sender] + end.wants)
                read[sender] = span.stop
                sent[receiver] += end.receive(bytes(change(sender, at, sent[sender][at]) for at in span))
    return [end.outcome for end in ends], sent


@quick
@given(st.none() | IDENTITIES, st.none() | IDENTITIES)
def test_each_end_learns_the_keys_of_the_other_if_both_have_one(one: Identity | None, other: Identity | None) -> None:
    outcomes, sent = shake_hands(one, other)
    for outcome, peer in zip(outcomes, (other, one), strict=True):
        assert isinstance(outcome, HandshakeSucceeded)
        assert outcome.credentials == (peer.credentials if peer and one and other else Credentials())
    # An older version reads no identity, so it must not be sent one.
    assert {len(data) for data in sent} == {SENT_SIZE if one and other else SENT_SIZE - IDENTITY_SIZE}


@quick
@given(IDENTITIES, IDENTITIES, st.integers(0, 1), st.integers(0, SENT_SIZE - 1), st.integers(1, 255))
def test_a_changed_byte_fails_the_handshake_of_its_receiver(
    one: Identity, other: Identity, sender: int, offset: int, mask: int
) -> None:
    outcomes, _ = shake_hands(one, other, lambda by, at, byte: byte ^ mask * ((by, at) == (sender, offset)))
    assert not isinstance(outcomes[1 - sender], HandshakeSucceeded)


@quick
@given(IDENTITIES, IDENTITIES)
def test_the_flag_for_identities_cannot_be_stripped(one: Identity, other: Identity) -> None:
    outcomes, _ = shake_hands(one, other, lambda _, at, byte: byte & ~HAS_IDENTITY if at == FLAGS_AT else byte)
    assert not any(isinstance(outcome, HandshakeSucceeded) for outcome in outcomes)


@quick
@given(IDENTITIES)
def test_the_two_roles_of_one_key_send_different_identities(identity: Identity) -> None:
    _, sent = shake_hands(identity, identity)
    identities = [data[-IDENTITY_SIZE:] for data in sent]
    start = SENT_SIZE - IDENTITY_SIZE
    outcomes, _ = shake_hands(identity, identity, lambda by, at, byte: sent[1 - by][at] if at >= start else byte)
    assert identities[0] != identities[1]
    assert not any(isinstance(outcome, HandshakeSucceeded) for outcome in outcomes)


@given(IDENTITIES, st.binary(max_size=33), st.binary(max_size=33))
def test_an_identity_is_valid_only_in_its_own_context(identity: Identity, context: bytes, other: bytes) -> None:
    assert verify(identity.prove(context, KEY), other, KEY) == (identity.credentials if context == other else None)


@given(INVITED, INVITED)
def test_the_proof_of_an_invitation_is_valid_only_with_the_host_key_that_it_names(
    one: Identity, other: Identity
) -> None:
    host, invitation = (
        crypto_aead_chacha20poly1305_ietf_decrypt(identity.prove(b"context", KEY), None, NONCE, KEY)
        for identity in (one, other)
    )
    mixed = crypto_aead_chacha20poly1305_ietf_encrypt(host[:SIGNED_SIZE] + invitation[SIGNED_SIZE:], None, NONCE, KEY)
    is_same = one.credentials.host_key == other.credentials.host_key
    assert verify(mixed, b"context", KEY) == (other.credentials if is_same else None)


@given(st.binary(min_size=2 * SIGNED_SIZE, max_size=2 * SIGNED_SIZE))
def test_no_bytes_without_a_signature_prove_a_key(plaintext: bytes) -> None:
    assert verify(crypto_aead_chacha20poly1305_ietf_encrypt(plaintext, None, NONCE, KEY), b"context", KEY) is None


@given(PASSWORDS, st.none() | INVITATIONS)
def test_a_token_is_read_as_it_was_written(password: str, invitation: Invitation | None) -> None:
    token = join_token.encode(password, "host1:7000", invitation)
    assert (*join_token.decode(token), join_token.invitation_in(token)) == (password, "host1:7000", invitation)
    assert join_token.resembles_token(token)
    assert invitation is None or repr(invitation.secret) not in repr(invitation)


@given(PASSWORDS, INVITATIONS, st.data())
def test_an_invitation_that_lacks_a_character_or_has_the_other_prefix_is_refused(
    password: str, invitation: Invitation, data: st.DataObject
) -> None:
    token = join_token.encode(password, "host1", invitation)
    at = data.draw(st.integers(0, token.index("@")))
    for damaged in (token[:at] + token[at + 1 :], token.replace("weave2", "weave1", 1)):
        with pytest.raises(Failure, match="incomplete or mistyped"):
            join_token.decode(damaged)
