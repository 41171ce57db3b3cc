"""Queries the history file, in which `history.py` logs every change to this host's copy of the replicated state.

The replicated state consists of key-value records, called facts. There are three queries:

- `past` reconstructs the state at a given time, for `weave at`.
- `learnt` lists every version of the facts with matching keys, for `weave why`.
- `timeline` counts the changes over time, for the web UI.

Each query opens the file read-only, can run on any thread, and does not block the agent's writes.
"""

import contextlib
import sqlite3
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgpack

from adapters.agent.storage.history import check_schema
from adapters.agent.storage.sqlite_tables import typed
from adapters.shared.wal_index import create_index
from core.types import utc_text
from core.views.why.history import HistoryFact
from crdt.fact import STREAM_FACTS_MAX, Delta, Fact, Origin, StreamHead
from crdt.store import Joined, Store

MATCHES_MAX = 100_000
"""The maximum number of facts that one query returns: more than anyone would read."""


class HistoryError(Exception):
    """A history query failed; the message gives the reason."""


@dataclass(frozen=True, slots=True)
class Past:
    """The facts of a host at some time."""

    requested_ms: int
    """The requested time, on the wall clock of the host."""
    entry_ms: int
    """The time of the last entry before that."""
    number: int
    """The number of that entry."""
    streams: tuple[Delta, ...]
    """Complete fact streams, verified against their fingerprints."""
    is_stepped: bool
    """The wall clock was stepped backwards: some earlier entries have later timestamps."""
    gap: str
    """Why the changes just after the entry are unknown; empty if there is no gap."""


@dataclass(frozen=True, slots=True)
class Timeline:
    """A histogram of changes over time."""

    begin_ms: int
    """The earliest time in the history, on the wall clock of the host."""
    end_ms: int
    """The latest time: now, or later if the clock was set back since."""
    counts: tuple[int, ...]
    """The number of entries in each column; all columns span the same duration."""
    gaps: tuple[tuple[int, str], ...]
    """The end of each gap, and its reason."""


@dataclass(slots=True)
class _Stream:
    """A fact stream during replay."""

    head: StreamHead
    facts: dict[str, Fact] = field(default_factory=dict)
    """The newest fact of each key."""


def past(path: Path, at_ms: int, *, write_error: str = "") -> Past:
    """Return the facts of the host at a time. O(one segment). Raises: HistoryError.

    The file shows only the gaps that have ended. `write_error` is the running agent's reason for one that has not.
    """
    with _open(path) as database:
        segments = _segments(database)
        if not segments:
            raise HistoryError("the history is empty")
        candidates = [index for index, segment in enumerate(segments) if segment[2] <= at_ms]
        if not candidates:
            raise HistoryError(f"the history of this host begins at {utc_text(segments[0][1])} UTC")
        index = candidates[-1]
        end = segments[index + 1][0] if index + 1 < len(segments) else 1 << 62
        rows = database.execute(
            "SELECT number, at_ms, body FROM entries WHERE number >= ? AND number < ? ORDER BY number",
            (segments[index][0], end),
        ).fetchall()
        rows = [typed(row, int, int, bytes) for row in rows]
        last = max((position for position, row in enumerate(rows) if row[1] <= at_ms), default=-1)
        if last < 0:
            raise HistoryError("the history is damaged: entries for that time are missing")
        gap = ""
        if last == len(rows) - 1 and index + 1 < len(segments) and segments[index + 1][3]:
            gap = f"until {utc_text(segments[index + 1][1])} UTC {segments[index + 1][3]}"
        elif last == len(rows) - 1 and index + 1 == len(segments) and write_error:
            gap = f"from then on, the agent {write_error}"
        streams = _apply_entries([row[2] for row in rows[: last + 1]])
        is_stepped = any(row[1] > at_ms for row in rows[:last])
        return Past(at_ms, rows[last][1], rows[last][0], streams, is_stepped, gap)


def timeline(path: Path, now_ms: int, columns: int) -> Timeline:
    """Return the number of changes in each of `columns` equal periods. O(number of entries). Raises: HistoryError."""
    with _open(path) as database:
        segments = _segments(database)
        if not segments:
            raise HistoryError("the history is empty")
        begin_ms = min(segment[2] for segment in segments)
        (latest_ms,) = typed(database.execute("SELECT max(at_ms) FROM entries").fetchone(), int)
        end_ms = max(now_ms, latest_ms, begin_ms + 1)
        # A segment starts with a snapshot, in one or more entries, which do not count as changes.
        rows = database.execute(
            "SELECT (at_ms - ?) * ? / ?, count(*) FROM entries "
            "WHERE at_ms NOT IN (SELECT at_ms FROM segments) GROUP BY 1",
            (begin_ms, columns, end_ms - begin_ms + 1),
        ).fetchall()
        counts = dict(rows)
        gaps = tuple((segment[1], segment[3]) for segment in segments[1:] if segment[3])
        return Timeline(begin_ms, end_ms, tuple(counts.get(index, 0) for index in range(columns)), gaps)


def learnt(path: Path, key_parts: Sequence[str], *, until: int | None = None) -> tuple[HistoryFact, ...]:
    """Return each fact whose key contains one of `key_parts`, without duplicates, in order of arrival.

    Entries after the number `until` are ignored. O(size of the file). Raises: HistoryError.
    """
    matches: dict[tuple[Origin, int], HistoryFact] = {}
    with _open(path) as database:
        first = {row[0] for row in database.execute("SELECT first FROM segments")}
        oldest = min(first, default=0)
        condition = " OR ".join("instr(body, ?)" for _ in key_parts)
        rows = database.execute(
            f"SELECT number, at_ms, body FROM entries WHERE number <= ? AND ({condition}) ORDER BY number",
            (1 << 62 if until is None else until, *(part.encode() for part in key_parts)),
        )
        oldest_ms = database.execute("SELECT at_ms FROM segments WHERE first = ?", (oldest,)).fetchone()
        for number, at_ms, body in rows:
            is_older = oldest_ms is not None and at_ms == oldest_ms[0]
            for origin, fact in _facts_about(number, body, key_parts):
                matches.setdefault((origin, fact.seq), HistoryFact(number, at_ms, is_older, origin, fact))
            if len(matches) > MATCHES_MAX:
                raise HistoryError(f"more than {MATCHES_MAX} facts match; narrow the query")
    return tuple(matches.values())


def _segments(database: sqlite3.Connection) -> list[tuple[int, int, int, str]]:
    """Return each segment's first entry number, start time, earliest time and gap. Raises: sqlite3.Error."""
    rows = database.execute("SELECT first, at_ms, least_ms, gap FROM segments ORDER BY first").fetchall()
    return [typed(row, int, int, int, str) for row in rows]


def _facts_about(number: int, body: bytes, key_parts: Sequence[str]) -> Iterator[tuple[Origin, Fact]]:
    """Yield the facts of an entry whose keys contain one of the texts. No objects are created for other facts."""
    try:
        deltas, _ = msgpack.unpackb(body, max_array_len=STREAM_FACTS_MAX)
        for peer, incarnation, _since, _seq, _floor, _mark, facts in deltas:
            for fact in facts:
                key = fact[1]
                if any(part in key for part in key_parts):
                    yield Origin(peer, incarnation), Fact(*fact)
    except (ValueError, TypeError, LookupError, msgpack.UnpackException) as error:
        raise HistoryError(f"the history is damaged at entry {number}: {error}") from None


def _apply_entries(bodies: Sequence[bytes]) -> tuple[Delta, ...]:
    """Replay entries as the journal applied them; return the resulting fact streams. Raises: HistoryError.

    Each resulting stream is verified against its fingerprint, so a corrupt entry is detected.
    """
    streams: dict[Origin, _Stream] = {}
    for body in bodies:
        deltas, dropped = _deltas(0, body)
        for delta in deltas:
            replayed = streams.get(delta.origin)
            if replayed is not None and delta.head.seq <= replayed.head.seq:
                continue
            if replayed is None or delta.since == 0:
                replayed = streams[delta.origin] = _Stream(delta.head)
            replayed.head = delta.head
            for fact in delta.facts:
                # Move the key to the end, because facts are ordered by sequence number.
                replayed.facts.pop(fact.key, None)
                replayed.facts[fact.key] = fact
        for origin in dropped:
            streams.pop(origin, None)
    store, complete = Store(), []
    for origin, stream in sorted(streams.items()):
        floor = stream.head.floor
        facts = tuple(fact for fact in stream.facts.values() if fact.body is not None or fact.seq > floor)
        delta = Delta(origin, 0, stream.head, tuple(sorted(facts, key=_seq)))
        if not isinstance(store.join(delta), Joined):
            raise HistoryError(f"the history is damaged: checksum mismatch in the facts of {origin.peer}")
        complete.append(delta)
    return tuple(complete)


def _deltas(number: int, body: bytes) -> tuple[list[Delta], list[Origin]]:
    try:
        deltas, dropped = msgpack.unpackb(body, max_array_len=STREAM_FACTS_MAX)
        return [_delta(*values) for values in deltas], [Origin(*values) for values in dropped]
    except (ValueError, TypeError, msgpack.UnpackException) as error:
        raise HistoryError(f"the history is damaged at entry {number}: {error}") from None


def _delta(
    peer: str, incarnation: int, since: int, seq: int, floor: int, fingerprint: bytes, facts: list[Any]
) -> Delta:
    head = StreamHead(seq, floor, int.from_bytes(fingerprint, "big"))
    return Delta(Origin(peer, incarnation), since, head, tuple(Fact(*values) for values in facts))


def _seq(fact: Fact) -> int:
    return fact.seq


@contextlib.contextmanager
def _open(path: Path) -> Iterator[sqlite3.Connection]:
    if not path.exists():
        raise HistoryError(
            f"there is no history at {path}: the agent has not run yet, or was launched with --history-size 0"
        )
    create_index(path)
    try:
        database = sqlite3.connect(f"file:{path}?mode=ro", uri=True, isolation_level=None)
        try:
            check_schema(database)
            database.execute("BEGIN")
            yield database
        finally:
            database.close()
    except (sqlite3.Error, UnicodeError) as error:
        # SQLite's message may quote a corrupt schema, which Python then fails to decode.
        raise HistoryError(f"cannot read the history {path}: {error}") from None
