"""Tests that encrypted frames can be decrypted only in order, and that rekeying loses no frame."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from adapters.agent.mesh import framing as module
from adapters.agent.mesh.framing import OVERHEAD, EncryptedChannel, FrameReader, packed
from core.errors import PeerFault
from core.protocol.key_derivation import CONTROL as CONTROL_LABEL
from core.protocol.key_derivation import FROM_ACCEPTOR, FROM_DIALLER, derive
from core.protocol.messages import Heartbeat
from core.protocol.wire import FRAME_SIZE_MAX, encode

CONTROL = b"c" * 32


class Clock:
    """A clock that the test advances manually."""

    def __init__(self) -> None:
        self.now = 1000.0

    def __call__(self) -> float:
        return self.now


def pair(clock: Clock | None = None) -> tuple[EncryptedChannel, EncryptedChannel]:
    now = clock or Clock()
    return EncryptedChannel(CONTROL, is_dialler=True, now=now), EncryptedChannel(CONTROL, is_dialler=False, now=now)


def test_frames_round_trip_in_both_directions_and_hide_the_plaintext() -> None:
    one, other = pair()
    for frame in (b"", b"x", b"a frame of some length" * 10_000):
        for sender, receiver in ((one, other), (other, one)):
            sealed = sender.seal(frame)
            assert len(sealed) == len(frame) + OVERHEAD
            assert len(frame) < 8 or frame[:8] not in sealed
            assert receiver.open(sealed) == frame


def test_same_plaintext_never_yields_the_same_ciphertext() -> None:
    one, other = pair()
    seen = [side.seal(b"frame") for _ in range(10) for side in (one, other)]
    assert len(dict.fromkeys(seen)) == 20


def test_any_modified_byte_fails_authentication() -> None:
    size = len(b"frame") + OVERHEAD
    for place in range(size):
        one, other = pair()
        sealed = bytearray(one.seal(b"frame"))
        sealed[place] ^= 0x10
        with pytest.raises(PeerFault, match="failed authentication"):
            other.open(bytes(sealed))


@pytest.mark.parametrize(
    "what", ["repeated", "left out", "reordered", "sent back", "cut short", "of another connection"]
)
def test_replayed_reordered_reflected_truncated_or_foreign_frame_is_rejected(what: str) -> None:
    one, other = pair()
    first, second = one.seal(b"first"), one.seal(b"second")
    if what == "repeated":
        assert other.open(first) == b"first"
        other, bad = other, first
    elif what == "left out":
        assert other.open(first) == b"first"
        bad = one.seal(b"third")
    elif what == "reordered":
        bad = second
    elif what == "sent back":
        other, bad = one, first
    elif what == "cut short":
        bad = first[:-1]
    else:
        bad = EncryptedChannel(b"d" * 32, is_dialler=True).seal(b"first")
    with pytest.raises(PeerFault):
        other.open(bad)


@settings(max_examples=200, deadline=None)
@given(st.binary(max_size=100))
def test_random_bytes_raise_only_a_peer_fault(data: bytes) -> None:
    _, other = pair()
    with pytest.raises(PeerFault):
        other.open(data)


def test_unknown_rekey_marker_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    one, other = pair()
    monkeypatch.setattr(module, "NOT_LAST", b"\7")
    sealed = one.seal(b"frame")
    monkeypatch.undo()
    with pytest.raises(PeerFault, match="unknown marker 7"):
        other.open(sealed)


@pytest.mark.parametrize(("name", "limit"), [("FRAMES_MAX", 7), ("BYTES_MAX", 50)])
def test_rekeying_by_frame_or_byte_count_loses_no_frames(
    monkeypatch: pytest.MonkeyPatch, name: str, limit: int
) -> None:
    monkeypatch.setattr(module, name, limit)
    one, other = pair()
    under_way = [(index, one.seal(b"frame %d" % index)) for index in range(100)]
    # The other direction keeps its key meanwhile, and is unaffected.
    assert one.open(other.seal(b"back")) == b"back"
    for index, sealed in under_way:
        assert other.open(sealed) == b"frame %d" % index
    assert one.epochs[0] == other.epochs[1] > 10
    assert one.epochs[1] == other.epochs[0] == 0
    keys = one._out.key, one._out._secret
    assert keys == (other._in.key, other._in._secret)


def test_channel_rekeys_when_the_key_reaches_its_maximum_age() -> None:
    clock = Clock()
    one, other = pair(clock)
    for hour in range(5):
        assert other.open(one.seal(b"frame")) == b"frame"
        assert one.epochs[0] == other.epochs[1] == hour
        clock.now += module.AGE_MAX_S
        assert other.open(one.seal(b"late")) == b"late"


def test_rekeying_provides_forward_secrecy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "FRAMES_MAX", 2)
    one, _ = pair()
    kept = one.seal(b"first"), one.seal(b"last under this key")
    left = [getattr(direction, name) for direction in (one._out, one._in) for name in ("key", "_secret")]
    assert CONTROL not in left
    left += [derive(secret, CONTROL_LABEL, way, 0) for secret in left for way in (FROM_DIALLER, FROM_ACCEPTOR)]
    # An attacker who obtains the current state cannot decrypt earlier frames, in either role.
    for index, sealed in enumerate(kept):
        for key in left:
            channel = EncryptedChannel(CONTROL, is_dialler=False)
            channel._in.key, channel._in._count = key, index
            with pytest.raises(PeerFault):
                channel.open(sealed)


def test_frame_size_limit_allows_exactly_for_the_encryption_overhead() -> None:
    one, other = pair()
    frames = FrameReader(other)
    assert list(frames.feed(packed(one.seal(encode(Heartbeat()))))) == [Heartbeat()]
    assert list(frames.feed((FRAME_SIZE_MAX + OVERHEAD).to_bytes(4, "big"))) == []
    with pytest.raises(PeerFault, match="invalid frame size"):
        list(FrameReader(other).feed((FRAME_SIZE_MAX + OVERHEAD + 1).to_bytes(4, "big")))
