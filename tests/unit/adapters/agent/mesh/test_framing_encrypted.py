"""Tests that encrypted frames can be decrypted only in order, and that rekeying loses no frame."""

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
    dialler, acceptor = pair()
    for frame in (b"", b"x", b"a frame of some length" * 10_000):
        for sender, receiver in ((dialler, acceptor), (acceptor, dialler)):
            ciphertext = sender.seal(frame)
            assert len(ciphertext) == len(frame) + OVERHEAD
            assert len(frame) < 8 or frame[:8] not in ciphertext
            assert receiver.open(ciphertext) == frame


def test_same_plaintext_never_yields_the_same_ciphertext() -> None:
    dialler, acceptor = pair()
    ciphertexts = [side.seal(b"frame") for _ in range(10) for side in (dialler, acceptor)]
    assert len(dict.fromkeys(ciphertexts)) == 20


def test_any_modified_byte_fails_authentication() -> None:
    size = len(b"frame") + OVERHEAD
    for offset in range(size):
        sender, receiver = pair()
        ciphertext = bytearray(sender.seal(b"frame"))
        ciphertext[offset] ^= 0x10
        with pytest.raises(PeerFault, match="failed authentication"):
            receiver.open(bytes(ciphertext))


@pytest.mark.parametrize(
    "attack", ["repeated", "left out", "reordered", "sent back", "cut short", "of another connection"]
)
def test_replayed_reordered_reflected_truncated_or_foreign_frame_is_rejected(attack: str) -> None:
    sender, receiver = pair()
    first, second = sender.seal(b"first"), sender.seal(b"second")
    if attack == "repeated":
        assert receiver.open(first) == b"first"
        receiver, bad = receiver, first
    elif attack == "left out":
        assert receiver.open(first) == b"first"
        bad = sender.seal(b"third")
    elif attack == "reordered":
        bad = second
    elif attack == "sent back":
        receiver, bad = sender, first
    elif attack == "cut short":
        bad = first[:-1]
    else:
        bad = EncryptedChannel(b"d" * 32, is_dialler=True).seal(b"first")
    with pytest.raises(PeerFault):
        receiver.open(bad)


@settings(max_examples=200, deadline=None)
@given(st.binary(max_size=100))
def test_random_bytes_raise_only_a_peer_fault(data: bytes) -> None:
    _, receiver = pair()
    with pytest.raises(PeerFault):
        receiver.open(data)


def test_unknown_rekey_marker_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    sender, receiver = pair()
    monkeypatch.setattr(module, "NOT_LAST", b"\7")
    ciphertext = sender.seal(b"frame")
    monkeypatch.undo()
    with pytest.raises(PeerFault, match="unknown marker 7"):
        receiver.open(ciphertext)


@pytest.mark.parametrize(("name", "limit"), [("FRAMES_MAX", 7), ("BYTES_MAX", 50)])
def test_rekeying_by_frame_or_byte_count_loses_no_frames(
    monkeypatch: pytest.MonkeyPatch, name: str, limit: int
) -> None:
    monkeypatch.setattr(module, name, limit)
    sender, receiver = pair()
    in_flight = [(index, sender.seal(b"frame %d" % index)) for index in range(100)]
    # The other direction keeps its key meanwhile, and is unaffected.
    assert sender.open(receiver.seal(b"back")) == b"back"
    for index, ciphertext in in_flight:
        assert receiver.open(ciphertext) == b"frame %d" % index
    assert sender.epochs[0] == receiver.epochs[1] > 10
    assert sender.epochs[1] == receiver.epochs[0] == 0
    keys = sender._out.key, sender._out._secret
    assert keys == (receiver._in.key, receiver._in._secret)


def test_channel_rekeys_when_the_key_reaches_its_maximum_age() -> None:
    clock = Clock()
    sender, receiver = pair(clock)
    for hour in range(5):
        assert receiver.open(sender.seal(b"frame")) == b"frame"
        assert sender.epochs[0] == receiver.epochs[1] == hour
        clock.now += module.AGE_MAX_S
        assert receiver.open(sender.seal(b"late")) == b"late"


def test_rekeying_provides_forward_secrecy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "FRAMES_MAX", 2)
    sender, _ = pair()
    old_frames = sender.seal(b"first"), sender.seal(b"last under this key")
    remaining_keys = [
        getattr(direction, name) for direction in (sender._out, sender._in) for name in ("key", "_secret")
    ]
    assert CONTROL not in remaining_keys
    remaining_keys += [
        derive(secret, CONTROL_LABEL, direction_label, 0)
        for secret in remaining_keys
        for direction_label in (FROM_DIALLER, FROM_ACCEPTOR)
    ]
    # An attacker who obtains the current state cannot decrypt earlier frames, in either role.
    for index, ciphertext in enumerate(old_frames):
        for key in remaining_keys:
            channel = EncryptedChannel(CONTROL, is_dialler=False)
            channel._in.key, channel._in._count = key, index
            with pytest.raises(PeerFault):
                channel.open(ciphertext)


def test_frame_size_limit_allows_exactly_for_the_encryption_overhead() -> None:
    sender, receiver = pair()
    frames = FrameReader(receiver)
    assert list(frames.feed(packed(sender.seal(encode(Heartbeat()))))) == [Heartbeat()]
    assert list(frames.feed((FRAME_SIZE_MAX + OVERHEAD).to_bytes(4, "big"))) == []
    with pytest.raises(PeerFault, match="invalid frame size"):
        list(FrameReader(receiver).feed((FRAME_SIZE_MAX + OVERHEAD + 1).to_bytes(4, "big")))
