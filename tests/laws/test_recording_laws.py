"""Property tests of event recordings: every event survives a round trip, and corruption is detected and reported."""

import enum
import types
import typing
import zlib
from dataclasses import fields, is_dataclass
from itertools import accumulate
from typing import Any, NewType

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from core import events
from core.config import Config
from core.effects import Effect, EmitLog
from core.formats.recording import (
    MAGIC,
    Begun,
    Decided,
    Ended,
    Entry,
    Failed,
    Found,
    Record,
    Recording,
    RecordingError,
    Told,
    effect_digests,
    encode,
)
from core.formats.serialization import PlainError, codec_of
from core.ipam.address_range import Universe, universe_of
from core.protocol.messages import Message
from core.types import PeerName
from crdt.fact import Delta, Origin
from tests.laws.wire_strategies import DELTAS, MESSAGES, VALUES

pytestmark = pytest.mark.system
INTEGERS = st.integers(-(1 << 63), (1 << 64) - 1) | st.integers(-(1 << 130), 1 << 130)
# Python represents file names that are not valid UTF-8 with surrogates.
TEXTS = st.text(st.characters(exclude_categories=[]), max_size=8)
SIMPLE: dict[Any, st.SearchStrategy[Any]] = {
    bool: st.booleans(),
    int: INTEGERS,
    str: TEXTS,
    bytes: st.binary(max_size=9),
    types.NoneType: st.none(),
    Message: MESSAGES,
    Delta: DELTAS,
    # `Universe` rejects arbitrary subnets, so only valid ranges are generated.
    Universe: st.sampled_from(["10.32.0.0/12", "fd00:10:32::/64", "10.0.0.0/8,fd00::/8"]).map(universe_of),
}


def values_of(kind: Any) -> st.SearchStrategy[Any]:
    """Return a strategy for the values of a type annotation, with a type dispatch independent of the codec's."""
    if kind in SIMPLE:
        return SIMPLE[kind]
    if isinstance(kind, NewType):
        return values_of(kind.__supertype__)
    parts = typing.get_args(kind)
    if typing.get_origin(kind) is tuple and parts[-1] is Ellipsis:
        return st.lists(values_of(parts[0]), max_size=3).map(tuple)
    if typing.get_origin(kind) is tuple:
        return st.tuples(*map(values_of, parts))
    if parts:
        return st.one_of(*map(values_of, parts))
    if issubclass(kind, enum.Enum):
        return st.sampled_from(kind)
    assert is_dataclass(kind) or issubclass(kind, tuple), kind
    return st.builds(kind, **{name: values_of(hint) for name, hint in typing.get_type_hints(kind).items()})


EVENTS = typing.get_args(events.Event)
COMMANDS = typing.get_args(events.Command)
EFFECTS = typing.get_args(Effect)
STEPS = st.lists(st.tuples(values_of(Told), values_of(Decided)), min_size=1, max_size=4)
STREAMS = st.lists(DELTAS, max_size=2).map(tuple)


def name_of(kind: type) -> str:
    return kind.__name__


def head_of(streams: tuple[Delta, ...] = ()) -> bytes:
    begun = Begun(Config(PeerName("p"), "n"), Origin("p", 1), len(streams), 1 << 127, "3")
    return b"".join((MAGIC, encode(begun), *(encode(Found(stream)) for stream in streams)))


def body_of(steps: list[tuple[Told, Decided]]) -> bytes:
    return b"".join(encode(record) for step in steps for record in step)


def framed(body: bytes) -> bytes:
    """Return a record of any content with the right length and checksum."""
    return len(body).to_bytes(4, "big") + zlib.crc32(body).to_bytes(4, "big") + body


def pack(value: object) -> bytes:
    packed: bytes = msgpack.packb(value, unicode_errors="surrogatepass")
    return packed


def read(data: bytes) -> tuple[list[Entry], Recording | None, str]:
    """Return the entries up to the end or an error, and that error. Any other exception fails the test."""
    entries: list[Entry] = []
    recording = None
    try:
        recording = Recording(data)
        entries.extend(recording.entries())
    except RecordingError as error:
        return entries, recording, str(error)
    return entries, recording, ""


def pairs(entries: list[Entry]) -> list[tuple[Told, object]]:
    return [(entry.told, entry.decided) for entry in entries]


def all_fields(value: Any) -> object:
    """Return a value in a form whose comparison includes the fields that `==` ignores; recordings hold those too."""
    if is_dataclass(value):
        return type(value), [all_fields(getattr(value, field.name)) for field in fields(value)]
    return (type(value), [all_fields(item) for item in value]) if isinstance(value, tuple) else value


def test_every_event_class_is_in_the_event_or_command_union() -> None:
    defined = [kind for kind in vars(events).values() if is_dataclass(kind) and kind.__module__ == events.__name__]
    defined.remove(events.ClusterNode)
    defined.remove(events.RemotePod)
    assert set(defined) == {*EVENTS, *COMMANDS}, "a class that is in neither union is never recorded"


@pytest.mark.parametrize("kind", EVENTS, ids=name_of)
@given(st.data())
@settings(max_examples=40, deadline=None)
def test_every_event_survives_a_recording_round_trip(kind: Any, data: st.DataObject) -> None:
    record = data.draw(st.builds(Told, event=values_of(kind)))
    entries, _, error = read(head_of() + encode(record))
    assert (entries, error) == ([Entry(2, record, None)], "")
    assert type(entries[0].told.event) is kind


@pytest.mark.parametrize("kind", EFFECTS, ids=name_of)
@given(st.data())
@settings(max_examples=30, deadline=None)
def test_effect_digests_are_equal_only_for_equal_effects(kind: Any, data: st.DataObject) -> None:
    first, second = data.draw(values_of(kind)), data.draw(values_of(kind))
    (effect, *more) = effect_digests([first]).decisions or (None,)
    assert not more
    assert effect is None if kind is EmitLog else effect is not None
    if kind is not EmitLog:
        assert (effect_digests([first]) == effect_digests([second])) == (all_fields(first) == all_fields(second))
        assert effect_digests([first, second]) == Decided((effect, *effect_digests([second]).decisions))


@given(values_of(Config), STREAMS, st.integers(0, (1 << 128) - 1), STEPS, st.none() | values_of(Ended | Failed))
@settings(max_examples=100, deadline=None)
def test_complete_recording_survives_a_round_trip(
    config: Config, streams: tuple[Delta, ...], entropy: int, steps: list[tuple[Told, Decided]], end: Record | None
) -> None:
    begun = Begun(config, Origin("p", 7), len(streams), entropy, "3.11")
    head = b"".join((MAGIC, encode(begun), *(encode(Found(stream)) for stream in streams)))
    failing_event = encode(steps[0][0]) if isinstance(end, Failed) else b""
    entries, recording, error = read(head + body_of(steps) + failing_event + (b"" if end is None else encode(end)))
    assert error == ""
    assert recording is not None
    assert recording.begun == begun
    assert recording.recovered.streams == streams
    assert pairs(entries) == [*steps, *([(steps[0][0], end)] if failing_event else [])]
    assert recording.torn_size == 0
    if isinstance(end, Failed):
        assert recording.ended == f"the replica failed: {end.error}"
    else:
        assert recording.ended == (None if end is None else end.why)


@given(STREAMS, STEPS, st.data())
@settings(max_examples=150, deadline=None)
def test_truncated_recording_is_read_up_to_the_last_complete_record(
    streams: tuple[Delta, ...], steps: list[tuple[Told, Decided]], data: st.DataObject
) -> None:
    head, body = head_of(streams), body_of(steps)
    cut = data.draw(st.integers(0, len(head) - 1) | st.integers(len(head), len(head) + len(body)))
    entries, recording, error = read((head + body)[:cut])
    if cut < len(head):
        assert (entries, recording) == ([], None)
        assert error != "", "a recording without its header cannot be replayed"
        return
    assert error == ""
    assert recording is not None
    ends = list(accumulate((len(encode(record)) for step in steps for record in step), initial=len(head)))
    count = sum(end <= cut for end in ends) - 1
    complete = steps[: count // 2]
    partial = [(steps[len(complete)][0], None)] if count % 2 else []
    assert pairs(entries) == [*complete, *partial]
    assert recording.torn_size == cut - ends[count]


@given(STEPS, st.data())
@settings(max_examples=200, deadline=None)
def test_flipped_bit_in_a_recording_is_detected(steps: list[tuple[Told, Decided]], data: st.DataObject) -> None:
    head, body = head_of(), bytearray(body_of(steps))
    bit = data.draw(st.integers(0, len(body) * 8 - 1))
    body[bit // 8] ^= 1 << bit % 8
    entries, recording, error = read(head + bytes(body))
    assert recording is not None
    assert error.startswith("record ") or recording.torn_size, "the record is corrupt, or its length exceeds the file"
    complete = [entry for entry in entries if entry.decided is not None]
    assert pairs(complete) == steps[: len(complete)]
    assert len(complete) < len(steps)


@given(st.binary(max_size=80) | (VALUES | st.dictionaries(TEXTS, VALUES)).map(pack))
@settings(max_examples=300, deadline=None)
def test_garbage_input_raises_only_recording_error(body: bytes) -> None:
    for data in (body, MAGIC + body, MAGIC + framed(body), head_of() + framed(body)):
        _, recording, error = read(data)
        assert error or (recording is not None and recording.torn_size == 0)


@pytest.mark.parametrize("kind", EVENTS, ids=name_of)
@given(st.data())
@settings(max_examples=60, deadline=None)
def test_mutated_event_field_is_rejected_or_decodes_to_a_valid_event(kind: Any, data: st.DataObject) -> None:
    codec = codec_of(kind)
    plain = codec.plain(data.draw(values_of(kind)))
    assert isinstance(plain, dict)
    if plain:
        plain[data.draw(st.sampled_from(sorted(plain)))] = data.draw(VALUES)
    else:
        plain["more"] = None
    try:
        event = codec.typed(plain)
    except PlainError:
        return
    assert codec.typed(codec.plain(event)) == event, "an accepted value is a valid event"
