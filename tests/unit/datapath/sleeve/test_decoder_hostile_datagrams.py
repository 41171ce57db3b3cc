"""Sends 40,000 invalid datagrams of each kind to the sleeve (the userspace transport).

All must be dropped and counted, without a crash or memory growth. `tests/kernel/sleeve/test_hostile_datagrams.py`
sends a million of each kind to real agents.
"""

import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from datapath.sleeve import aead
from datapath.sleeve.decoder import Drop
from tests.unit.datapath.sleeve.sleeve_pair import Pair, small_frame, super_frame

pytestmark = pytest.mark.system
COUNT = 40_000
BATCH_SIZE = 25
"""The number of equal-sized datagrams in a batch, as UDP GRO delivers them."""
GROWTH_MAX_KB = 6_000


def memory_kb() -> int:
    return int(Path("/proc/self/statm").read_text().split()[1]) * 4


def decode_all(pair: Pair, batches: Iterator[list[bytes]]) -> int:
    """Decode batches of datagrams, check that memory stays bounded, and return the number of datagrams."""
    count, before = 0, 0
    for number, batch in enumerate(batches):
        data = b"".join(batch)
        pair.decoder.inbox.view[: len(data)] = data
        pair.decoder.open(0, len(data), len(batch[0]))
        count += len(batch)
        if number == 200:
            before = memory_kb()
    assert memory_kb() - before < GROWTH_MAX_KB
    return count


def dropped(pair: Pair) -> int:
    return sum(pair.decoder.drops.values())


@pytest.mark.parametrize("cipher", [aead.AEGIS, aead.PLAIN])
def test_random_datagrams_are_dropped_and_counted(cipher: int) -> None:
    pair, rng = Pair(cipher), random.Random(1)
    tag = pair.receiving.receiver.to_bytes(4, "little")

    def batches() -> Iterator[list[bytes]]:
        for _ in range(COUNT // BATCH_SIZE):
            size = rng.randint(1, 200)
            batch = [rng.randbytes(size) for _ in range(BATCH_SIZE)]
            if rng.random() < 0.7:
                # An eavesdropper can learn the tunnel's receiver ID.
                batch = [(datagram[:2] + tag + datagram[6:])[:size] for datagram in batch]
            yield batch

    assert decode_all(pair, batches()) == dropped(pair) == COUNT
    assert pair.frames == []
    assert pair.decoder.drops[Drop.FORGED] > COUNT // 1_000
    assert pair.decoder.drops[Drop.STRANGER] > COUNT // 100
    assert pair.decoder.drops[Drop.KEY] > COUNT // 100


def test_truncated_datagrams_are_dropped_and_counted() -> None:
    pair, rng = Pair(aead.AEGIS), random.Random(2)

    def batches() -> Iterator[list[bytes]]:
        for _ in range(COUNT // 44):
            whole = pair.seal(super_frame(rng.randbytes(44 * 1336), 1324))[:44]
            size = rng.randint(1, len(whole[-1]) - 1)
            yield [datagram[:size] for datagram in whole]

    count = decode_all(pair, batches())
    assert count > COUNT - 100
    assert dropped(pair) == count
    assert pair.frames == []


@pytest.mark.parametrize("cipher", [aead.AEGIS, aead.PLAIN])
def test_replayed_datagrams_are_dropped_and_counted(cipher: int) -> None:
    pair, rng = Pair(cipher), random.Random(3)
    known = [pair.seal(small_frame(rng, 60))[0] for _ in range(1_000)]
    pair.receive(known)
    pair.frames.clear()

    def batches() -> Iterator[list[bytes]]:
        for _ in range(COUNT // BATCH_SIZE):
            yield rng.sample(known, BATCH_SIZE)

    assert decode_all(pair, batches()) == pair.decoder.drops[Drop.REPLAYED] == COUNT
    assert pair.frames == []


def test_reordered_datagrams_are_all_delivered_exactly_once() -> None:
    pair, rng = Pair(aead.AEGIS), random.Random(4)
    seen = 0

    def count(_: memoryview) -> None:
        nonlocal seen
        seen += 1

    pair.decoder._deliver = count

    def batches() -> Iterator[list[bytes]]:
        for _ in range(COUNT // 4_000):
            sealed = [pair.seal(small_frame(rng, 60))[0] for _ in range(4_000)]
            rng.shuffle(sealed)
            for at in range(0, 4_000, BATCH_SIZE):
                yield sealed[at : at + BATCH_SIZE]

    assert decode_all(pair, batches()) == seen == COUNT
    assert dropped(pair) == 0


@pytest.mark.parametrize("cipher", [aead.AEGIS, aead.CHACHA])
def test_forged_datagrams_are_dropped_and_counted(cipher: int) -> None:
    pair, rng = Pair(cipher), random.Random(5)

    def batches() -> Iterator[list[bytes]]:
        for _ in range(COUNT // BATCH_SIZE):
            batch = []
            for datagram in [pair.seal(small_frame(rng, 60))[0]] * BATCH_SIZE:
                corrupted = bytearray(datagram)
                corrupted[rng.randrange(6, len(corrupted))] ^= 1 << rng.randrange(8)
                batch.append(bytes(corrupted))
            yield batch

    assert decode_all(pair, batches()) == dropped(pair) == COUNT
    assert pair.frames == []
    assert pair.decoder.drops[Drop.FORGED] > COUNT * 9 // 10


def test_forged_datagrams_do_not_advance_the_replay_window() -> None:
    pair, rng = Pair(aead.AEGIS), random.Random(6)
    genuine = pair.seal(small_frame(rng, 60))
    forged = bytearray(genuine[0])
    forged[8:16] = (1 << 63).to_bytes(8, "little")
    pair.receive([bytes(forged)])
    pair.receive(genuine)
    assert len(pair.frames) == 1
