"""Tests that a byte stream is split into messages, and rejected if a frame is too large."""

import random
import struct

import pytest

from adapters.agent.mesh.framing import LENGTH_SIZE, FrameReader, PlaintextChannel, packed
from core.errors import PeerFault
from core.protocol.messages import Deltas, Have, Heartbeat, Message
from core.protocol.wire import FRAME_SIZE_MAX, encode
from crdt.fact import FACT_BODY_SIZE_MAX, STREAM_SIZE_MAX, Change, Origin
from crdt.store import Store

MESSAGES: tuple[Message, ...] = (
    Heartbeat(),
    Have(tuple((Origin(f"peer-{index}", 1), index) for index in range(200))),
    Heartbeat(),
)
STREAM = b"".join(packed(encode(message)) for message in MESSAGES)


class ReversingCipher:
    """A fake cipher that reverses the bytes and requires a trailing marker."""

    overhead = 1

    def seal(self, frame: bytes) -> bytes:
        return frame[::-1] + b"!"

    def open(self, ciphertext: bytes) -> bytes:
        if not ciphertext.endswith(b"!"):
            raise PeerFault("no mark")
        return ciphertext[:-1][::-1]


@pytest.mark.parametrize("seed", range(20))
def test_messages_are_reassembled_from_arbitrary_segments(seed: int) -> None:
    rng = random.Random(seed)
    frames = FrameReader(PlaintextChannel())
    read: list[Message] = []
    offset = 0
    while offset < len(STREAM):
        size = rng.choice((1, 2, 3, 7, 100, 5_000))
        read += frames.feed(STREAM[offset : offset + size])
        offset += size
    assert tuple(read) == MESSAGES


def test_frame_is_delivered_as_soon_as_its_last_byte_arrives() -> None:
    frames = FrameReader(PlaintextChannel())
    assert list(frames.feed(packed(encode(Heartbeat())))) == [Heartbeat()]


def test_largest_fact_stream_fits_in_one_frame() -> None:
    store = Store()
    me = Origin("peer", 1)
    body = bytes(FACT_BODY_SIZE_MAX)
    count = STREAM_SIZE_MAX // (FACT_BODY_SIZE_MAX + 16)
    delta = store.write(me, [Change(f"key-{index}", "kind.1", body) for index in range(count)])
    frame = encode(Deltas((delta,)))
    assert list(FrameReader(PlaintextChannel()).feed(packed(frame))) == [Deltas((delta,))]


@pytest.mark.parametrize("size", [0, FRAME_SIZE_MAX + 1, (1 << 32) - 1])
def test_invalid_frame_length_is_rejected_before_the_payload_arrives(size: int) -> None:
    frames = FrameReader(PlaintextChannel())
    with pytest.raises(PeerFault, match=f"invalid frame size: {size} bytes .expected 1 to {FRAME_SIZE_MAX}"):
        list(frames.feed(struct.pack(">I", size)))


def test_frame_of_the_maximum_length_is_buffered_until_complete() -> None:
    frames = FrameReader(PlaintextChannel())
    assert list(frames.feed(struct.pack(">I", FRAME_SIZE_MAX))) == []
    assert list(frames.feed(bytes(FRAME_SIZE_MAX - 1))) == []
    with pytest.raises(PeerFault):
        list(frames.feed(b"\0"))


def test_messages_before_a_broken_frame_are_delivered() -> None:
    feeding = FrameReader(PlaintextChannel()).feed(packed(encode(Heartbeat())) + packed(b"\xc1"))
    assert next(feeding) == Heartbeat()
    with pytest.raises(PeerFault, match="MessagePack"):
        next(feeding)


def test_truncated_frame_yields_no_message() -> None:
    for size in range(LENGTH_SIZE + len(encode(Heartbeat()))):
        assert list(FrameReader(PlaintextChannel()).feed(packed(encode(Heartbeat()))[:size])) == []


def test_every_frame_is_decrypted_by_the_channel() -> None:
    channel = ReversingCipher()
    stream = b"".join(packed(channel.seal(encode(message))) for message in MESSAGES)
    assert tuple(FrameReader(channel).feed(stream)) == MESSAGES
    with pytest.raises(PeerFault, match="no mark"):
        list(FrameReader(channel).feed(packed(encode(Heartbeat()))))
