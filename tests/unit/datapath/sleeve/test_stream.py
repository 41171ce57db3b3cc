"""Tests datagram framing over TCP: datagrams arrive intact however the stream is split; invalid data is rejected."""

import random
import socket
from collections.abc import Iterator

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from datapath.sleeve import aead
from datapath.sleeve.encoder import CAPACITY_MAX
from datapath.sleeve.stream import (
    FIRST_MAX,
    HEAD,
    MESSAGES_SIZE,
    QUEUE_MAX,
    RECORD_MAX,
    Stream,
    StreamProtocolError,
)
from tests.unit.datapath.sleeve.sleeve_pair import Pair, as_received, small_frame, super_frame

JUNK = 20_000


class Wire:
    """Both ends of a TCP stream, and a decoder for the far end."""

    def __init__(self, cipher: int = aead.AEGIS) -> None:
        near_socket, far_socket = socket.socketpair()
        for end in (near_socket, far_socket):
            end.setblocking(False)
        self.near, self.far = Stream(near_socket, b"", 0), Stream(far_socket, b"", 0)
        self.far.is_proved = True
        self.pair = Pair(cipher, CAPACITY_MAX)

    def close(self) -> None:
        self.near.close()
        self.far.close()

    def send(self, data: bytes) -> bool:
        """Encode a frame and send it."""
        encoder, sending = self.pair.encoder, self.pair.sending
        encoder.frame.view[: len(data)] = data
        layout = encoder.seal_super_frame(sending, len(data)) if data[1] else None
        layout = layout or encoder.seal_fragments(sending, len(data))
        return self.near.send(encoder.parts(0, layout[0]), *layout)

    def receive_all(self) -> None:
        """Receive and decode all pending records."""
        decoder = self.pair.decoder
        try:
            while True:
                for record in self.far.receive(decoder.inbox):
                    decoder.open(*record)
        except BlockingIOError:
            pass


@pytest.fixture
def wire() -> Iterator[Wire]:
    wire = Wire()
    yield wire
    wire.close()


@pytest.mark.parametrize("cipher", [aead.AEGIS, aead.CHACHA, aead.PLAIN])
@settings(max_examples=20)
@given(seed=st.integers(0, 1 << 32))
def test_frames_arrive_intact_and_in_order(cipher: int, seed: int) -> None:
    rng, wire = random.Random(seed), Wire(cipher)
    sent = []
    for _ in range(20):
        size = rng.choice((60, 1_000, 9_000, 59_000))
        data = super_frame(rng.randbytes(size), 1_324) if rng.random() < 0.5 else small_frame(rng, size)
        if wire.send(data):
            sent.append(as_received(data))
        if rng.random() < 0.5:
            wire.near.flush()
            wire.receive_all()
    while wire.near.has_queue:
        wire.near.flush()
        wire.receive_all()
    wire.receive_all()
    assert wire.pair.frames == sent
    assert len(sent) >= 10
    assert not any(wire.pair.decoder.drops.values())
    wire.close()


def test_record_received_one_byte_at_a_time_is_reassembled(wire: Wire) -> None:
    rng = random.Random(1)
    data = small_frame(rng, 100)
    wire.send(data)
    whole = wire.far.connection.recv(1 << 16)
    for at in range(len(whole)):
        wire.near.connection.send(whole[at : at + 1])
        wire.receive_all()
        assert len(wire.pair.frames) == (at == len(whole) - 1)
    assert wire.pair.frames == [as_received(data)]


def test_full_queue_drops_frames_and_sends_control_messages_first(wire: Wire) -> None:
    rng = random.Random(2)
    sent = 0
    while wire.send(small_frame(rng, 30_000)):
        sent += 1
        assert sent * 30_000 < 4 * QUEUE_MAX, "the queue is bounded"
    assert wire.near.has_queue
    total = wire.pair.encoder.seal_control(wire.pair.sending, b"probe")
    assert wire.near.send(wire.pair.encoder.parts(0, total), total, total, is_message=True)
    size, queued = HEAD.size + total + -total % 8, 1
    while wire.near.send(wire.pair.encoder.parts(0, total), total, total, is_message=True):
        queued += 1
        assert queued * size <= MESSAGES_SIZE + 32_000, "the queue of control messages is bounded too"
    before: int | None = None
    while wire.near.has_queue:
        wire.near.flush()
        wire.receive_all()
        if before is None and wire.pair.messages:
            before = len(wire.pair.frames)
    wire.receive_all()
    assert before is not None
    assert before < len(wire.pair.frames) == sent


def test_unauthenticated_stream_may_send_only_a_small_record(wire: Wire) -> None:
    wire.far.is_proved = False
    rng = random.Random(3)
    wire.send(small_frame(rng, FIRST_MAX))
    with pytest.raises(StreamProtocolError, match="invalid record"):
        wire.receive_all()


def test_connection_closed_by_the_peer_raises_a_protocol_error(wire: Wire) -> None:
    wire.near.close()
    with pytest.raises(StreamProtocolError, match="closed by the other end"):
        wire.receive_all()


@pytest.mark.parametrize("is_proved", [False, True])
def test_random_bytes_on_a_stream_deliver_nothing(is_proved: bool) -> None:
    rng = random.Random(4)
    errors = 0
    for _ in range(JUNK // 100):
        wire = Wire()
        wire.far.is_proved = is_proved
        try:
            for _ in range(100):
                size = rng.randint(1, 400)
                head = HEAD.pack(size, rng.randint(24, 500)) if rng.random() < 0.9 else rng.randbytes(HEAD.size)
                wire.near.connection.send(head + rng.randbytes(size + -size % 8))
                wire.receive_all()
                assert len(wire.far._in) <= HEAD.size + RECORD_MAX + 8
        except StreamProtocolError:
            errors += 1
        assert wire.pair.frames == []
        assert wire.pair.messages == []
        wire.close()
    assert errors > JUNK // 200, "most random record headers are invalid"


def test_replayed_datagram_is_delivered_only_once(wire: Wire) -> None:
    data = small_frame(random.Random(5), 100)
    wire.send(data)
    whole = wire.far.connection.recv(1 << 16)
    for _ in range(50):
        wire.near.connection.send(whole)
    wire.receive_all()
    assert wire.pair.frames == [as_received(data)]
