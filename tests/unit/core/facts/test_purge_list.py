"""Tests the encoding of the purge list, and its size."""

import random
import zlib

import pytest

from core.facts.inputs import Inputs
from core.facts.purge_list import ARCHIVE_PARTS, PART_ENTRIES, PurgeList, archive_of, entries_of, parts_for
from core.facts.types import PurgedRecord, parse
from core.protocol.messages import Deltas
from core.protocol.wire import decode, encode
from core.types import PeerName
from crdt.fact import SEQ_MAX, Delta
from crdt.store import Store


def archives_of(entries: dict[PeerName, tuple[int, int]]) -> list[Delta]:
    bodies = ((change.key, parse(change.kind, change.body or b"")) for change in parts_for(entries))
    parts = [(key, body) for key, body in bodies if isinstance(body, PurgedRecord)]
    return [archive_of(parts[start : start + ARCHIVE_PARTS]) for start in range(0, len(parts), ARCHIVE_PARTS)]


def test_hundred_thousand_hosts_take_a_few_streams_and_less_than_20_bytes_each() -> None:
    entropy = random.Random(1)
    entries = {
        PeerName(entropy.randbytes(6).hex(":")): (1_800_000_000 + 900 * number, entropy.randrange(10, 5_000))
        for number in range(100_000)
    }
    store, archives = Store(), archives_of(entries)
    for archive in archives:
        store.join(archive)
    assert store.count == 13
    assert sum(len(encode(Deltas((archive,)))) for archive in archives) < 20 * len(entries)
    purged = PurgeList(store, Inputs())
    assert all(purged.get(peer) == position for peer, position in entries.items())


def test_archive_of_the_longest_entries_fits_into_a_stream_and_a_message() -> None:
    entropy = random.Random(1)
    entries = {PeerName(entropy.randbytes(32).hex()): (SEQ_MAX, SEQ_MAX) for _ in range(PART_ENTRIES * ARCHIVE_PARTS)}
    message = Deltas(tuple(archives_of(entries)))
    assert decode(encode(message)) == message


@pytest.mark.parametrize("text", [b"\xff", b"1 2", b"-1 2 a\n", b"1 9999999999999999999 a\n", b"x" * 10**6], ids=len)
def test_invalid_parts_have_no_entries(text: bytes) -> None:
    assert entries_of(PurgedRecord(zlib.compress(text))) == entries_of(PurgedRecord(text)) == {}
