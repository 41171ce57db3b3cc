"""The file format of recordings (`--record`), which let the simulator replay exactly what an agent did.

The agent's decision logic is a deterministic state machine. A recording holds its initial state, every input event, and
a hash of every output, so a replay can check that it produces the same outputs.

A file consists of `MAGIC` and a sequence of records, each with a 4-byte length, a 4-byte checksum and a MessagePack
body. `Recording` describes their order, and `adapters/agent/storage/recorder.py` writes them.

Source: the replay mechanisms of rr and TigerBeetle's VOPR.
"""

import zlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from hashlib import blake2b

import msgpack

from core.config import Config, Recovered
from core.effects import Effect, EmitLog
from core.events import Event
from core.formats.serialization import PlainError, codec_of
from core.formats.stored_names import stored_name
from core.types import Instant
from crdt.fact import STORE_ORIGINS_MAX, Delta, Origin

PREFIX = b"weave recording "
MAGIC = PREFIX + b"1\n"
"""The file signature, including the format version."""
RECORD_SIZE_MAX = 16 * 1024 * 1024
"""Bytes. The largest message has 2 MiB; a dump of the kernel on a host with 4,095 peers has less than this."""
HEADER_SIZE = 8
"""Bytes of length and checksum."""
DIGEST_SIZE = 4
"""Bytes. A changed effect is missed with a probability of one in four billion, and its consequences would still
show."""


class RecordingError(Exception):
    """The data is not a valid recording. The message names the record (from 1), the field and the violated rule."""


@dataclass(frozen=True, slots=True)
class Begun:
    """The replica's constructor arguments, except for the streams, which follow as `Found` records."""

    config: Config
    """Its settings, including the software version."""
    origin: Origin
    """The origin of its own stream."""
    stream_count: int
    """How many `Found` follow."""
    entropy: int
    """Seed of its `random.Random`."""
    python: str
    """The Python version, on which the output of `random` depends."""


@dataclass(frozen=True, slots=True)
class Found:
    """A stream that was loaded from the journal."""

    stream: Delta


@dataclass(frozen=True, slots=True)
class Told:
    """An event that the replica received.

    It is written before the event is applied, so an event that crashes the agent is included.
    """

    at: Instant
    event: Event


@dataclass(frozen=True, slots=True)
class Decision:
    """The digest of one effect."""

    effect: str
    """Its type."""
    digest: bytes
    """A hash of all its fields, `DIGEST_SIZE` bytes long."""


@dataclass(frozen=True, slots=True)
class Decided:
    """The effects of the preceding event."""

    decisions: tuple[Decision, ...]
    """In order, without notes."""


@dataclass(frozen=True, slots=True)
class Failed:
    """The replica raised an exception on the preceding event. This is a bug, and ends the recording."""

    error: str
    """The exception."""


@dataclass(frozen=True, slots=True)
class Ended:
    """The end of the recording."""

    why: str


Record = Begun | Found | Told | Decided | Failed | Ended


@dataclass(frozen=True, slots=True)
class Entry:
    """One event and what the replica decided."""

    number: int
    """Number of the event's record, counted from 1."""
    told: Told
    """The event."""
    decided: Decided | Failed | None
    """The decision; None if the recording ends before it."""


_RECORD = codec_of(Record)
_EFFECT = codec_of(Effect)


def encode(record: Record) -> bytes:
    """Return a record with length and checksum. The caller must not write one of more than `RECORD_SIZE_MAX` bytes."""
    # Strings from the operating system may contain surrogate escapes.
    body: bytes = msgpack.packb(_RECORD.plain(record), unicode_errors="surrogatepass")
    return len(body).to_bytes(4, "big") + zlib.crc32(body).to_bytes(4, "big") + body


def effect_digests(effects: Sequence[Effect]) -> Decided:
    """Return the digests of effects.

    Full effects would double the file size, and a replay reproduces them. Log messages (`EmitLog`) are excluded,
    because their wording can change between versions without any change in behaviour.
    """
    return Decided(tuple(_decision(effect) for effect in effects if not isinstance(effect, EmitLog)))


class Recording:
    """Reads a recording from its bytes.

    The records are `Begun`, one `Found` for each stream in the journal, alternating `Told` (an event) and `Decided`
    (its effects), and finally `Failed` or `Ended` if the agent had time to write it. A truncated last record is not an
    error, because the agent can be killed at any point. Any other deviation raises `RecordingError`.
    """

    def __init__(self, data: bytes) -> None:
        """Read everything before the first event. Raises: RecordingError."""
        self.torn_size = 0
        """The size of a truncated last record in bytes. It is set once all entries have been read."""
        self.ended: str | None = None
        """Why the recording ended, or None if no reason was written. It is set once all entries have been read."""
        if not data.startswith(MAGIC):
            rule = (
                "unsupported recording format (expected format 1)"
                if data.startswith(PREFIX)
                else "not a weave recording"
            )
            raise RecordingError(f"{rule}: it begins with {data[: len(MAGIC)]!r}")
        self._records = self._read(data)
        _, header = next(self._records, (0, None))
        if not isinstance(header, Begun):
            raise RecordingError("record 1: expected the header with the agent's configuration")
        self.begun = header
        """The replica's constructor arguments."""
        self.recovered = Recovered(header.origin, tuple(self._read_streams(header.stream_count)))
        """The contents of the journal at startup."""

    def entries(self) -> Iterator[Entry]:
        """Yield each event with its effects, in a single pass. Raises: RecordingError, on reaching corrupt data."""
        waiting: tuple[int, Told] | None = None
        for number, record in self._records:
            if self.ended is not None:
                raise RecordingError(f"record {number}: {type(record).__name__} follows the end")
            match record:
                case Told() if waiting is None:
                    waiting = number, record
                case Decided() | Failed() if waiting is not None:
                    if isinstance(record, Failed):
                        self.ended = f"the replica failed: {record.error}"
                    yield Entry(*waiting, record)
                    waiting = None
                case Ended():
                    self.ended = record.why
                case _:
                    raise RecordingError(f"record {number}: unexpected {type(record).__name__}")
        if waiting is not None:
            yield Entry(*waiting, None)

    def _read_streams(self, count: int) -> Iterator[Delta]:
        # A host's own incarnations come on top of the streams that it accepts.
        if not 0 <= count <= 2 * STORE_ORIGINS_MAX:
            raise RecordingError(f"record 1: Begun.stream_count: not from 0 to {2 * STORE_ORIGINS_MAX}")
        for index in range(count):
            number, record = next(self._records, (index + 2, None))
            if not isinstance(record, Found):
                raise RecordingError(
                    f"record {number}: only {index} of the journal's {count} streams are present, so the recording "
                    "cannot be replayed"
                )
            yield record.stream

    def _read(self, data: bytes) -> Iterator[tuple[int, Record]]:
        """Yield records with their numbers."""
        end = len(MAGIC)
        for number, body in _bodies(data):
            end += HEADER_SIZE + len(body)
            yield number, _decode(number, body)
        self.torn_size = len(data) - end


def version_of(data: bytes) -> str:
    """Return the version that wrote a recording, even if its settings cannot be parsed, or an empty string."""
    try:
        _, body = next(_bodies(data))
        return str(msgpack.unpackb(body, unicode_errors="surrogatepass")[1]["config"]["version"])
    except RecordingError, StopIteration, ValueError, LookupError, TypeError, msgpack.UnpackException:
        return ""


def records_of(data: bytes) -> Iterator[tuple[int, Record | RecordingError]]:
    """Yield each record with its number, or the error from decoding it. Raises: RecordingError on corrupt data."""
    for number, body in _bodies(data):
        try:
            yield number, _decode(number, body)
        except RecordingError as error:
            yield number, error


def _bodies(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the bodies of all finished records with their numbers. Raises: RecordingError."""
    number, at = 0, len(MAGIC)
    while at < len(data):
        number += 1
        size = int.from_bytes(data[at : at + 4], "big")
        body = data[at + HEADER_SIZE : at + HEADER_SIZE + size]
        if size > RECORD_SIZE_MAX and at + HEADER_SIZE <= len(data):
            raise RecordingError(f"record {number}: {size} bytes exceed the limit of {RECORD_SIZE_MAX}")
        if at + HEADER_SIZE + size > len(data):
            return
        if zlib.crc32(body) != int.from_bytes(data[at + 4 : at + HEADER_SIZE], "big"):
            raise RecordingError(f"record {number}: damaged (checksum mismatch)")
        yield number, body
        at += HEADER_SIZE + size


def _decode(number: int, body: bytes) -> Record:
    try:
        record: Record = _RECORD.typed(msgpack.unpackb(body, unicode_errors="surrogatepass"))
    except PlainError as error:
        raise RecordingError(f"record {number}: {error}") from None
    except (ValueError, msgpack.UnpackException) as error:
        raise RecordingError(f"record {number}: invalid MessagePack: {error}"[:300]) from None
    return record


def _decision(effect: Effect) -> Decision:
    body: bytes = msgpack.packb(_EFFECT.plain(effect), unicode_errors="surrogatepass")
    return Decision(stored_name(type(effect)), blake2b(body, digest_size=DIGEST_SIZE).digest())
