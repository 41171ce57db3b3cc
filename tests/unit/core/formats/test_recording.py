"""Tests the file format of event recordings: a corrupt file is read up to the error, whose location is reported."""

import zlib

import msgpack
import pytest

from core.config import Config
from core.effects import DumpKernel, EmitLog, Hangup
from core.events import KernelChanged, LinkDown, Started
from core.formats.recording import (
    MAGIC,
    RECORD_SIZE_MAX,
    Begun,
    Decided,
    Ended,
    Failed,
    Found,
    Record,
    Recording,
    RecordingError,
    Told,
    effect_digests,
    encode,
)
from core.log_level import LogLevel
from core.types import Instant, LinkId, PeerName
from crdt.fact import Change, Origin
from crdt.stream import Stream

ME = Origin("02:00:00:00:00:01", 1)
STREAM = Stream.empty(ME).append([Change("k", "k", b"1")]).delta(0)
TOLD = Told(Instant(1, 2), Started())
NOTHING = Decided(())


def begun(streams: int = 0) -> Begun:
    return Begun(Config(PeerName(ME.peer), "n"), ME, streams, 7, "3.11")


def file_of(*records: Record) -> bytes:
    return MAGIC + b"".join(map(encode, records))


def error_of(data: bytes) -> str:
    with pytest.raises(RecordingError) as error:
        tuple(Recording(data).entries())
    return str(error.value)


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"", "not a weave recording"),
        (b'{"format": 1}', "not a weave recording"),
        (b"weave recording 2\n", "unsupported recording format"),
        (MAGIC, "record 1: expected the header"),
        (file_of(TOLD), "record 1: expected the header"),
        (file_of(begun(2), Found(STREAM), TOLD), "record 3: only 1 of the journal's 2 streams"),
        (file_of(begun(2), Found(STREAM)), "record 3: only 1 of the journal's 2 streams"),
        (file_of(begun(-1)), "record 1: Begun.stream_count"),
        (file_of(begun(1 << 40)), "record 1: Begun.stream_count"),
        (file_of(begun(), begun()), "record 2: unexpected Begun"),
        (file_of(begun(), NOTHING), "record 2: unexpected Decided"),
        (file_of(begun(), TOLD, TOLD), "record 3: unexpected Told"),
        (file_of(begun(), Failed("x")), "record 2: unexpected Failed"),
        (file_of(begun(), TOLD, Failed("x"), Ended("y")), "record 4: Ended follows the end"),
        (file_of(begun(), TOLD, Ended("y"), NOTHING), "record 4: Decided follows the end"),
        (file_of(begun()) + (RECORD_SIZE_MAX + 1).to_bytes(4, "big") + bytes(9), "record 2: 16777217 bytes"),
        (file_of(begun()) + bytes(8) + b"x", "record 2: invalid MessagePack"),
    ],
)
def test_invalid_recording_is_rejected_with_a_specific_error(data: bytes, message: str) -> None:
    assert error_of(data).startswith(message)


def test_corrupt_record_is_reported_after_the_preceding_records_are_read() -> None:
    good = file_of(begun(), TOLD, NOTHING)
    record = bytearray(encode(Told(Instant(3, 4), LinkDown(LinkId(1), "EOF"))))
    record[-1] ^= 1
    recording = Recording(good + bytes(record))
    entries = recording.entries()
    assert next(entries).told == TOLD
    with pytest.raises(RecordingError, match="record 4: damaged"):
        next(entries)


def test_field_type_error_names_the_record_and_the_field() -> None:
    plain = ["Told", {"at": {"mono_ms": 1, "wall_ms": 2}, "event": ["LinkDown", {"link": "one", "reason": ""}]}]
    body = msgpack.packb(plain)
    data = file_of(begun()) + len(body).to_bytes(4, "big") + zlib.crc32(body).to_bytes(4, "big") + body
    assert error_of(data) == 'record 2: Told.event.LinkDown.link: expected an integer, found "one"'


def test_truncated_recording_ends_with_an_event_without_decisions() -> None:
    recording = Recording(file_of(begun(1), Found(STREAM), TOLD, NOTHING, TOLD) + b"\0\0")
    assert recording.recovered.streams == (STREAM,)
    first, last = recording.entries()
    assert (first.number, first.decided) == (3, NOTHING)
    assert (last.number, last.decided) == (5, None)
    assert recording.torn_size == 2
    assert recording.ended is None


def test_strings_with_surrogates_survive_a_recording_round_trip() -> None:
    told = Told(Instant(1, 2), LinkDown(LinkId(1), "no such file: \udcff"))
    (entry,) = Recording(file_of(begun(), told)).entries()
    assert entry.told == told
    assert effect_digests([Hangup(LinkId(1), "\udcff")]) != effect_digests([Hangup(LinkId(1), "\udcfe")])


def test_log_notes_are_not_recorded_as_decisions() -> None:
    assert effect_digests([DumpKernel(), EmitLog(LogLevel.INFO, "x")]) == effect_digests(
        [EmitLog(LogLevel.WARNING, "y"), DumpKernel()]
    )
    assert effect_digests([EmitLog(LogLevel.INFO, "x")]) == NOTHING


def test_small_event_encodes_to_fewer_than_80_bytes() -> None:
    assert len(encode(Told(Instant(1 << 40, 1 << 41), KernelChanged()))) < 80
