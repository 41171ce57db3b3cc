"""Tests the authentication handshake between agents in memory, including downgrade, replay and guessing attacks."""

from dataclasses import dataclass

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from adapters.agent.mesh import handshake as module
from adapters.agent.mesh.ed25519 import PARAMETERS, is_element
from adapters.agent.mesh.handshake import (
    HAS_PASSWORD,
    NOT_ACCEPTED,
    ONLY_LOCAL_PASSWORD,
    ONLY_REMOTE_PASSWORD,
    PROOF_SIZE,
    SHARE_SIZE,
    WRONG_PASSWORD,
    Handshake,
    HandshakeSucceeded,
    Refused,
    StreamRequested,
)
from core.health.problems import Problem
from tests.unit.adapters.agent.mesh.greeting import PREAMBLE_SIZE

KEY = b"k" * 32
OTHER = b"o" * 32
SENT_SIZE_MAX = PREAMBLE_SIZE + SHARE_SIZE + PROOF_SIZE
FLIGHTS = ("preamble and share of the dialler", "preamble and share of the acceptor", "first proof", "second proof")


@dataclass
class Side:
    """One side of a handshake, and the input that it has received but not yet consumed."""

    machine: Handshake
    waiting: bytes = b""

    def feed(self, data: bytes) -> bytes:
        self.waiting += data
        output = b""
        while self.machine.outcome is None and len(self.waiting) >= self.machine.wants:
            chunk, self.waiting = self.waiting[: self.machine.wants], self.waiting[self.machine.wants :]
            output += self.machine.receive(chunk)
        return output

    def end(self) -> HandshakeSucceeded | Refused | StreamRequested:
        return self.machine.outcome or self.machine.ended("EOF")


def sides(dialler_key: bytes | None, acceptor_key: bytes | None) -> tuple[Side, Side]:
    """Return a dialler and an acceptor."""
    return Side(Handshake(is_dialler=True, key=dialler_key)), Side(Handshake(is_dialler=False, key=acceptor_key))


def run_handshake(dialler: Side, acceptor: Side, change: tuple[int, int, int] | None = None) -> list[bytes]:
    """Run the handshake and return the flights as sent. `change` corrupts one byte: (flight, offset, XOR mask)."""
    flights: list[bytes] = []
    output, receiver = dialler.machine.begin(), acceptor
    while output:
        flights.append(output)
        if change is not None and change[0] == len(flights) - 1:
            offset = change[1]
            output = output[:offset] + bytes((output[offset] ^ change[2],)) + output[offset + 1 :]
        output, receiver = receiver.feed(output), dialler if receiver is acceptor else acceptor
    return flights


@pytest.mark.parametrize("key", [None, KEY])
def test_matching_passwords_or_none_yield_fresh_shared_secrets(key: bytes | None) -> None:
    secrets = []
    for _ in range(2):
        dialler, acceptor = sides(key, key)
        flights = run_handshake(dialler, acceptor)
        dialler_result, acceptor_result = dialler.end(), acceptor.end()
        assert isinstance(dialler_result, HandshakeSucceeded)
        assert dialler_result == acceptor_result
        assert dialler_result.is_encrypted == (key is not None)
        assert not any(dialler_result.secret in flight or dialler_result.control in flight for flight in flights)
        assert all(sum(map(len, flights[side::2])) <= SENT_SIZE_MAX for side in (0, 1))
        secrets += [dialler_result.secret, dialler_result.control]
    assert len(dict.fromkeys(secrets)) == 4


def test_wrong_password_fails_on_both_sides_before_the_acceptor_sends_its_proof() -> None:
    dialler, acceptor = sides(KEY, OTHER)
    flights = run_handshake(dialler, acceptor)
    assert acceptor.end() == Refused(WRONG_PASSWORD)
    assert dialler.end() == Refused(f"{NOT_ACCEPTED} (EOF)")
    assert dialler.machine.is_guess
    assert acceptor.machine.is_guess
    assert len(flights) == 3


@pytest.mark.parametrize(
    ("dialler_key", "acceptor_key", "reasons"),
    [
        (KEY, None, (ONLY_LOCAL_PASSWORD, ONLY_REMOTE_PASSWORD)),
        (None, KEY, (ONLY_REMOTE_PASSWORD, ONLY_LOCAL_PASSWORD)),
    ],
)
def test_password_on_only_one_side_is_refused_with_the_reason_on_both(
    dialler_key: bytes | None, acceptor_key: bytes | None, reasons: tuple[str, str]
) -> None:
    dialler, acceptor = sides(dialler_key, acceptor_key)
    run_handshake(dialler, acceptor)
    assert (dialler.end(), acceptor.end()) == (Refused(reasons[0]), Refused(reasons[1]))
    assert not dialler.machine.is_guess
    assert not acceptor.machine.is_guess


@pytest.mark.parametrize("flight", range(4), ids=FLIGHTS)
def test_any_byte_modified_in_transit_fails_the_handshake(flight: int) -> None:
    size = (PREAMBLE_SIZE + SHARE_SIZE, PREAMBLE_SIZE + SHARE_SIZE, PROOF_SIZE, PROOF_SIZE)[flight]
    for offset in range(size):
        for bits in (0x01, 0x80):
            dialler, acceptor = sides(KEY, KEY)
            run_handshake(dialler, acceptor, (flight, offset, bits))
            assert isinstance(dialler.end(), Refused), (offset, bits)
            # The acceptor sends the last flight, so modifying that flight cannot change the acceptor's outcome.
            assert isinstance(acceptor.end(), HandshakeSucceeded if flight == 3 else Refused), (offset, bits)


def test_an_attacker_cannot_downgrade_two_ends_with_a_password() -> None:
    for flights in ((0,), (1,), (0, 1)):
        dialler, acceptor = sides(KEY, KEY)
        output = bytearray(dialler.machine.begin())
        if 0 in flights:
            output[7] &= ~HAS_PASSWORD
            del output[PREAMBLE_SIZE:]
        response = bytearray(acceptor.feed(bytes(output)))
        if 1 in flights:
            response[7] &= ~HAS_PASSWORD
            del response[PREAMBLE_SIZE:]
        dialler.feed(bytes(response))
        assert isinstance(dialler.end(), Refused)
        assert isinstance(acceptor.end(), Refused)


def test_protocol_version_downgrade_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "VERSION_MAX", 5)
    dialler, acceptor = sides(KEY, KEY)
    run_handshake(dialler, acceptor)
    result = dialler.end()
    assert isinstance(result, HandshakeSucceeded)
    assert result.version == 5
    for flight in (0, 1):
        dialler, acceptor = sides(KEY, KEY)
        run_handshake(dialler, acceptor, (flight, 6, 5 ^ 4))
        assert isinstance(dialler.end(), Refused)
        assert isinstance(acceptor.end(), Refused)


def test_peers_with_different_maximum_versions_negotiate_a_common_one(monkeypatch: pytest.MonkeyPatch) -> None:
    dialler = Side(Handshake(is_dialler=True, key=KEY))
    monkeypatch.setattr(module, "VERSION_MAX", 5)
    acceptor = Side(Handshake(is_dialler=False, key=KEY))
    output = acceptor.feed(dialler.machine.begin())
    monkeypatch.setattr(module, "VERSION_MAX", 3)
    output = dialler.feed(output)
    monkeypatch.setattr(module, "VERSION_MAX", 5)
    dialler.feed(acceptor.feed(output))
    assert dialler.end() == acceptor.end()
    assert isinstance(dialler.end(), HandshakeSucceeded)


def test_weave_net_peer_is_recognised_and_refused_in_either_role() -> None:
    acceptor = Side(Handshake(is_dialler=False, key=None))
    assert acceptor.feed(b"weave\1\2").startswith(b"weave\3\3")
    dialler = Side(Handshake(is_dialler=True, key=KEY))
    dialler.machine.begin()
    assert dialler.feed(b"weave\1\2") == b""
    for side in (acceptor, dialler):
        assert isinstance(side.machine.outcome, Refused)
        assert side.machine.outcome.code is Problem.WEAVE_NET_PEER
        assert not side.machine.is_guess


def test_replayed_handshake_is_refused_in_either_role() -> None:
    dialler, acceptor = sides(KEY, KEY)
    first, second, third, fourth = run_handshake(dialler, acceptor)
    victim = Side(Handshake(is_dialler=False, key=KEY))
    victim.feed(first)
    assert victim.feed(third) == b""
    assert victim.end() == Refused(WRONG_PASSWORD)
    new_dialler = Side(Handshake(is_dialler=True, key=KEY))
    new_dialler.machine.begin()
    new_dialler.feed(second + fourth)
    assert new_dialler.end() == Refused(WRONG_PASSWORD)


def test_reflected_handshake_messages_are_refused() -> None:
    for key in (None, KEY):
        dialler = Side(Handshake(is_dialler=True, key=key))
        dialler.feed(dialler.machine.begin())
        assert dialler.end() == Refused("handshake failed: the peer reflected our own message")
    dialler = Side(Handshake(is_dialler=True, key=KEY))
    first_flight = dialler.machine.begin()
    dialler.feed(first_flight[:8] + bytes(32) + first_flight[PREAMBLE_SIZE:])
    refused = dialler.end()
    assert isinstance(refused, Refused)
    assert "invalid SPAKE2 share" in refused.reason


def test_share_that_unblinds_to_the_identity_is_refused_and_counts_as_a_guess() -> None:
    # The share is the blinding element times the password, so unblinding yields the identity, an invalid point.
    scalar = PARAMETERS.group.password_to_scalar(KEY)
    acceptor = Side(Handshake(is_dialler=False, key=KEY))
    share = PARAMETERS.M.scalarmult(scalar).to_bytes()
    assert acceptor.feed(b"weave\3\3\1" + bytes(32) + share) == b""
    assert isinstance(acceptor.end(), Refused)
    assert acceptor.machine.is_guess


@pytest.mark.parametrize(
    "share",
    [
        bytes(32),
        b"\1" + bytes(31),
        b"\1" + bytes(30) + b"\x80",
        b"\xee" + b"\xff" * 30 + b"\x7f",
        b"\xec" + b"\xff" * 30 + b"\x7f",
        b"\xff" * 32,
        bytes.fromhex("26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05"),
    ],
)
def test_small_order_and_non_canonical_points_are_refused_without_a_reply(share: bytes) -> None:
    assert not is_element(share)
    acceptor = Side(Handshake(is_dialler=False, key=KEY))
    assert acceptor.feed(b"weave\3\3\1" + bytes(32) + share) == b""
    assert isinstance(acceptor.end(), Refused)


def test_dialler_gets_only_one_password_guess_per_connection() -> None:
    """An attacker has a list that contains the right password, but derived its share from another one."""
    acceptor = Side(Handshake(is_dialler=False, key=KEY))
    attacker = Side(Handshake(is_dialler=True, key=OTHER))
    proof = attacker.feed(acceptor.feed(attacker.machine.begin()))
    reply = acceptor.feed(proof)
    # The handshake is over, and the share was the only message that depended on the password.
    assert reply == b""
    assert acceptor.end() == Refused(WRONG_PASSWORD)
    with pytest.raises(AssertionError):
        acceptor.machine.receive(proof)


def test_shares_for_the_same_password_are_distinct_valid_points() -> None:
    shares = [Handshake(is_dialler=True, key=KEY).begin()[PREAMBLE_SIZE:] for _ in range(20)]
    assert len(dict.fromkeys(shares)) == 20
    assert all(is_element(share) for share in shares)


def test_secrets_do_not_appear_in_repr_or_str() -> None:
    dialler, acceptor = sides(KEY, KEY)
    run_handshake(dialler, acceptor)
    result = dialler.end()
    assert isinstance(result, HandshakeSucceeded)
    for text in (repr(result), str(result), repr(dialler.machine)):
        for secret in (result.secret, result.control, KEY):
            assert secret.hex() not in text
            assert repr(secret) not in text


@settings(max_examples=300, deadline=None)
@given(
    st.booleans(),
    st.booleans(),
    st.one_of(
        st.binary(max_size=300),
        st.binary(max_size=300).map(b"weave\3\3".__add__),
        st.binary(max_size=20).map(b"frame".__add__),
        st.binary(min_size=32, max_size=300).map(b"weave\3\3\1".__add__),
        st.binary(min_size=64, max_size=64).map(
            lambda tail: b"weave\3\3\1" + tail[:32] + PARAMETERS.M.to_bytes() + tail
        ),
    ),
)
def test_arbitrary_input_never_crashes_or_authenticates(is_dialler: bool, has_password: bool, data: bytes) -> None:
    side = Side(Handshake(is_dialler=is_dialler, key=KEY if has_password else None))
    sent_size = len(side.machine.begin()) + len(side.feed(data))
    outcome = side.end()
    assert sent_size <= SENT_SIZE_MAX
    if isinstance(outcome, StreamRequested):
        assert not is_dialler, "only the acceptor receives stream requests"
        assert (data[:5], outcome.tag, sent_size) == (b"frame", data[5:13], 0)
    elif isinstance(outcome, HandshakeSucceeded):
        assert not outcome.is_encrypted, "random input cannot prove knowledge of the password"
    else:
        assert outcome.reason
