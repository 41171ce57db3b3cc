"""Tests tunnel key rotation: both ends derive the same keys, each epoch has its own, and old keys are discarded."""

import random

import pytest

from datapath.sleeve import aead, keys
from datapath.sleeve.decoder import Drop
from tests.unit.datapath.sleeve.sleeve_pair import SECRET, SESSION, Pair, small_frame


def key_of(chain: keys.Chain) -> bytes:
    header, out = bytearray(16), aead.ffi.new("unsigned char[48]")
    cipher = chain.aead(aead.AEGIS)
    cipher.seal(*cipher.prepare_seal(aead.ffi.from_buffer(header), out, out, 0))
    return bytes(aead.ffi.buffer(out))


def test_each_direction_and_epoch_has_a_distinct_key() -> None:
    chains = [keys.Chain(SECRET, direction, epoch, is_sealed=True) for direction in (b"o", b"i") for epoch in range(5)]
    assert len({key_of(chain) for chain in chains}) == 10
    chain = keys.Chain(SECRET, b"o", 0, is_sealed=True)
    for _ in range(3):
        chain.advance()
    assert key_of(chain) == key_of(keys.Chain(SECRET, b"o", 3, is_sealed=True))
    assert keys.tag(SESSION, b"o") != keys.tag(SESSION, b"i")


def test_receiver_follows_ten_key_rotations_without_losing_datagrams_in_flight() -> None:
    pair, rng = Pair(aead.AEGIS), random.Random(1)
    late: list[bytes] = []
    for epoch in range(10):
        assert pair.sending.keys.epoch == pair.receiving.keys.epoch == epoch
        pair.receive(pair.seal(small_frame(rng, 50)) + late)
        late = pair.seal(small_frame(rng, 50))
        pair.sending.keys.rotate(0, 0)
        pair.receive(pair.seal(small_frame(rng, 50)))
    assert len(pair.frames) == 29
    assert sum(pair.decoder.drops.values()) == 0


def test_datagrams_that_are_two_epochs_old_are_rejected() -> None:
    pair, rng = Pair(aead.AEGIS), random.Random(1)
    old = pair.seal(small_frame(rng, 50))
    for _ in range(2):
        pair.sending.keys.rotate(0, 0)
        pair.receive(pair.seal(small_frame(rng, 50)))
    pair.receive(old)
    assert len(pair.frames) == 2
    assert pair.decoder.drops[Drop.KEY] == 1


@pytest.mark.parametrize(("age_ms", "count", "due"), [
    (keys.ROTATION_MS - 1, 5, False),
    (keys.ROTATION_MS, 5, True),
    (keys.ROTATION_MS_MIN, keys.ROTATION_DATAGRAMS, True),
    (keys.ROTATION_MS_MIN - 1, keys.ROTATION_DATAGRAMS, False),
])  # fmt: skip
def test_key_rotation_is_due_after_a_time_or_datagram_limit(age_ms: int, count: int, due: bool) -> None:
    sealed = keys.SendKeys(keys.Chain(SECRET, b"o", 0, is_sealed=True), aead.AEGIS, 0)
    plain = keys.SendKeys(keys.Chain(SECRET, b"o", 0, is_sealed=False), aead.PLAIN, 0)
    assert sealed.is_rotation_due(age_ms, count) is due
    assert plain.is_rotation_due(age_ms, count) is False


def test_receiver_accepts_a_cipher_change_within_an_epoch() -> None:
    pair, rng = Pair(aead.CHACHA), random.Random(1)
    pair.receive(pair.seal(small_frame(rng, 50)))
    pair.sending.keys.use(aead.AEGIS)
    pair.receive(pair.seal(small_frame(rng, 50)))
    assert len(pair.frames) == 2
