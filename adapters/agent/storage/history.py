"""Writes the history: a SQLite log of timestamped state changes, from which past states are shown and explained.

The agent's main database, the journal (`journal.py`), holds only the current state. Every commit to the journal is
afterwards appended to the history, from which `history_reader.py` can reconstruct past states. The log is divided into
segments that each start with a full snapshot, so the oldest segments can be deleted to limit its size.

The agent does not need the history to operate, so the file is not fsynced, and a corrupt file is replaced by an empty
one.
"""

import sqlite3
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

import msgpack

from adapters.agent.storage.sqlite_tables import ignore_strict, typed
from adapters.shared.wal_index import convert_index, create_index
from core.effects import Persist
from core.ordered_set import OrderedSet
from crdt.fact import Delta, Origin

APPLICATION_ID = 0x57454148
"""`WEAH` in ASCII: the SQLite `application_id` that identifies a history file."""
SCHEMA_VERSION = 1
AGE_MAX_MS = 7 * 86_400_000
"""The retention period: long enough to investigate what happened during a week's absence."""
SEGMENTS = 16
"""A segment is closed at this fraction of the maximum size or age. Only whole segments are deleted."""
FINGERPRINT_SIZE = 16
PAGE_SIZE = 1024
"""For new files. A commit adds a few hundred bytes, but writes three whole pages, which wears out SD cards."""
WAL_KEPT_SIZE = 1024 * 1024
"""The size to which the write-ahead log is truncated, in bytes."""
ENTRY_OVERHEAD = 32
"""The estimated storage overhead per entry, in bytes."""
RETRY_BYTES_PER_MS = 16
"""The average rate at which failing snapshots are written. An attempt reads the whole journal, whose commits wait
meanwhile. A small network retries after seconds, and one that exceeds the default size after 35 minutes."""

_SCHEMA = (
    "CREATE TABLE entries (number INTEGER PRIMARY KEY, at_ms INTEGER NOT NULL, body BLOB NOT NULL)",
    "CREATE TABLE segments (first INTEGER PRIMARY KEY, at_ms INTEGER NOT NULL, least_ms INTEGER NOT NULL, "
    "base INTEGER NOT NULL, size INTEGER NOT NULL, gap TEXT NOT NULL)",
    "CREATE TABLE heads (peer TEXT NOT NULL, incarnation INTEGER NOT NULL, seq INTEGER NOT NULL, "
    "fingerprint BLOB NOT NULL, PRIMARY KEY (peer, incarnation)) WITHOUT ROWID",
)

Heads = dict[Origin, tuple[int, int]]
"""The latest sequence number and the fingerprint of each fact stream."""
TimedCommit = tuple[int, list[Delta], tuple[Origin, ...]]
"""A commit: its time on the wall clock, the deltas, and the streams that were deleted."""


class History:
    """The history file, open for writing.

    Disk errors are never raised: they are stored in `problem`, and a later commit retries.

    The journal's thread calls `append`; the methods are not thread-safe. Entries are ordered by sequence number rather
    than by time, because the wall clock may step backwards.

    The history can miss changes: after a disk error, after a crash between the journal write and the history write, and
    after the journal is restored from a backup. In each case a new segment is started, so that readers can detect the
    gap. Replaying the newest segment then yields the content of the journal again.
    """

    def __init__(self, path: Path, streams: Callable[[], Iterable[Delta]], *, size_max: int) -> None:
        """Prepare a file of at most `size_max` bytes; `begin` opens it. `streams` yields all streams of the journal."""
        self.problem = ""
        """Why the history cannot be written; empty if it can."""
        self._path = path
        self._streams = streams
        self._size_max = size_max
        self._database: sqlite3.Connection | None = None
        self._heads: Heads = {}
        self._number = 0
        self._segment_first = 0
        self._segment_began_ms = 0
        self._segment_base_size = 0
        self._size = 0
        self._gap = "no history was recorded"
        self._backoff_ms = range(0)
        """The times at which a failed snapshot is not retried. A clock that is set back before them ends the wait."""

    def begin(self, heads: Heads, at_ms: int) -> None:
        """Open or create the file after a start. `heads` are the streams of the journal."""
        # Later, the agent's readers may have connections.
        convert_index(self._path)
        for _ in range(2):
            # If the file is damaged, the first attempt deletes it and the second one creates a new one.
            self.problem = ""
            self._catching_disk_errors(self._open)
        if heads != self._heads and self._heads:
            self._gap = "the agent was stopped before it could write the history, or its journal was replaced"
        if heads != self._heads or not self._segment_first:
            self._catching_disk_errors(lambda: self._begin_segment(at_ms))

    def append(self, commits: Sequence[tuple[int, Persist]]) -> None:
        """Write commits, each with its time on the wall clock. The journal must contain no newer ones.

        O(facts in the deltas); when a new segment begins, O(all facts).
        """
        if not commits:
            return
        at_ms = commits[-1][0]
        if at_ms in self._backoff_ms:
            return
        if self._database is None or self.problem or self._segment_first == 0:
            self.problem = ""
            if self._database is None:
                self._catching_disk_errors(self._open)
            self._catching_disk_errors(lambda: self._begin_segment(at_ms))
            return
        entries = self._new_deltas(commits)
        if not entries:
            return
        is_long = self._size - self._segment_base_size >= max(self._size_max // SEGMENTS, self._segment_base_size)
        is_old = not 0 <= at_ms - self._segment_began_ms < AGE_MAX_MS // SEGMENTS
        if is_long or is_old:
            self._gap = ""
            self._catching_disk_errors(lambda: self._begin_segment(at_ms))
        else:
            self._catching_disk_errors(lambda: self._append(entries))

    def close(self) -> None:
        """Close the file."""
        if self._database is not None:
            self._database.close()
            self._database = None

    def _new_deltas(self, commits: Sequence[tuple[int, Persist]]) -> list[TimedCommit]:
        """Return the commits without the deltas that the journal contained already."""
        latest_seq: dict[Origin, int] = {}
        fresh: list[TimedCommit] = []
        for at_ms, persist in commits:
            deltas = []
            for delta in persist.deltas:
                if delta.head.seq > latest_seq.get(delta.origin, self._heads.get(delta.origin, (0, 0))[0]):
                    deltas.append(delta)
                    latest_seq[delta.origin] = delta.head.seq
            latest_seq.update(dict.fromkeys(persist.dropped, 0))
            if deltas or persist.dropped:
                fresh.append((at_ms, deltas, persist.dropped))
        return fresh

    def _append(self, entries: list[TimedCommit]) -> None:
        database = self._database
        assert database is not None, "the database must be open"
        number, size, rows = self._number, 0, []
        updated: Heads = {}
        deleted: OrderedSet[Origin] = OrderedSet()
        for at_ms, deltas, dropped in entries:
            number += 1
            body = encode_entry(deltas, dropped)
            size += len(body) + ENTRY_OVERHEAD
            rows.append((number, at_ms, body))
            for delta in deltas:
                updated[delta.origin] = (delta.head.seq, delta.head.fingerprint)
            for origin in dropped:
                updated.pop(origin, None)
                deleted.add(origin)
        database.execute("BEGIN IMMEDIATE")
        database.executemany("INSERT INTO entries VALUES (?, ?, ?)", rows)
        database.execute(
            "UPDATE segments SET size = size + ?, least_ms = min(least_ms, ?) WHERE first = ?",
            (size, min(at_ms for at_ms, _, _ in entries), self._segment_first),
        )
        database.executemany("DELETE FROM heads WHERE peer = ? AND incarnation = ?", list(deleted))
        self._write_heads(updated)
        database.execute("COMMIT")
        self._number, self._size = number, self._size + size
        for origin in deleted:
            self._heads.pop(origin, None)
        self._heads.update(updated)

    def _begin_segment(self, at_ms: int) -> None:
        """Start a segment with a snapshot of the journal, and delete segments beyond the maximum size or age."""
        database = self._database
        assert database is not None, "the database must be open"
        number, first, size = self._number, self._number + 1, 0
        heads: Heads = {}
        database.execute("BEGIN IMMEDIATE")
        for delta in self._streams():
            number += 1
            body = encode_entry([delta], [])
            size += len(body) + ENTRY_OVERHEAD
            self._backoff_ms = range(at_ms, at_ms + size // RETRY_BYTES_PER_MS)
            if 2 * size > self._size_max:
                raise _TooLarge(
                    f"the current facts take more than half of the {self._size_max} bytes that --history-size allows"
                )
            database.execute("INSERT INTO entries VALUES (?, ?, ?)", (number, at_ms, body))
            heads[delta.origin] = (delta.head.seq, delta.head.fingerprint)
        if number < first:
            number = first
            database.execute("INSERT INTO entries VALUES (?, ?, ?)", (number, at_ms, encode_entry([], [])))
        database.execute("INSERT INTO segments VALUES (?, ?, ?, ?, ?, ?)", (first, at_ms, at_ms, size, size, self._gap))
        database.execute("DELETE FROM heads")
        self._write_heads(heads)
        self._expire_segments(at_ms)
        database.execute("COMMIT")
        self._backoff_ms = range(0)
        self._heads, self._number, self._segment_first, self._gap = heads, number, first, ""
        self._segment_began_ms, self._segment_base_size, self._size = at_ms, size, size

    def _expire_segments(self, at_ms: int) -> None:
        database = self._database
        assert database is not None, "the database must be open"
        rows = database.execute("SELECT first, at_ms, size FROM segments ORDER BY first").fetchall()
        segments = [typed(row, int, int, int) for row in rows]
        total = sum(size for _, _, size in segments)
        kept = 0
        # A segment is still needed if the next one begins after the oldest time that is kept.
        while kept < len(segments) - 1 and (total > self._size_max or segments[kept + 1][1] <= at_ms - AGE_MAX_MS):
            total -= segments[kept][2]
            kept += 1
        database.execute("DELETE FROM entries WHERE number < ?", (segments[kept][0],))
        database.execute("DELETE FROM segments WHERE first < ?", (segments[kept][0],))

    def _write_heads(self, heads: Heads) -> None:
        assert self._database is not None, "the database must be open"
        self._database.executemany(
            "INSERT OR REPLACE INTO heads VALUES (?, ?, ?, ?)",
            [
                (*origin, seq, fingerprint.to_bytes(FINGERPRINT_SIZE, "big"))
                for origin, (seq, fingerprint) in heads.items()
            ],
        )

    def _catching_disk_errors(self, work: Callable[[], None]) -> None:
        """Call `work`. On a disk error, roll back its transaction and set `problem`."""
        if self.problem:
            return
        try:
            work()
        except (sqlite3.Error, OSError, _TooLarge) as error:
            self._fail(error)
        except UnicodeError as error:
            # SQLite's message quotes a corrupt schema, which Python has failed to decode.
            self._fail(sqlite3.DatabaseError(error))

    def _fail(self, error: Exception) -> None:
        if self._database is not None and self._database.in_transaction:
            self._database.execute("ROLLBACK")
        self.problem = str(error)
        self._gap = f"the history could not be written: {error}"
        if isinstance(error, sqlite3.DatabaseError) and not isinstance(error, sqlite3.OperationalError):
            # The file is corrupt. The old entries are lost, but new ones can go to a new file.
            self._drop_file()
            self._gap = f"the earlier history was damaged: {error}"

    def _open(self) -> None:
        if self._database is not None:
            return
        self._path.touch(mode=0o600)
        ignore_strict(self._path, APPLICATION_ID)
        create_index(self._path)
        database = sqlite3.connect(self._path, timeout=0.5, isolation_level=None, check_same_thread=False)
        try:
            self._database = database
            database.execute(f"PRAGMA page_size = {PAGE_SIZE}")
            database.execute("PRAGMA journal_mode = WAL")
            database.execute("PRAGMA synchronous = NORMAL")
            database.execute(f"PRAGMA journal_size_limit = {WAL_KEPT_SIZE}")
            if database.execute("SELECT count(*) FROM sqlite_master").fetchone()[0] == 0:
                database.execute("BEGIN IMMEDIATE")
                for statement in _SCHEMA:
                    database.execute(statement)
                database.execute(f"PRAGMA application_id = {APPLICATION_ID}")
                database.execute(f"PRAGMA user_version = {SCHEMA_VERSION}")
                database.execute("COMMIT")
            check_schema(database)
            self._load(database)
        except sqlite3.Error:
            self.close()
            raise

    def _load(self, database: sqlite3.Connection) -> None:
        stored = database.execute("SELECT peer, incarnation, seq, fingerprint FROM heads").fetchall()
        rows = [typed(row, str, int, int, bytes) for row in stored]
        self._heads = {
            Origin(peer, incarnation): (seq, int.from_bytes(fingerprint, "big"))
            for peer, incarnation, seq, fingerprint in rows
        }
        self._number = database.execute("SELECT coalesce(max(number), 0) FROM entries").fetchone()[0]
        last = database.execute("SELECT first, at_ms, base, size FROM segments ORDER BY first DESC LIMIT 1").fetchone()
        if last is not None:
            self._segment_first, self._segment_began_ms, self._segment_base_size, self._size = typed(
                last, int, int, int, int
            )

    def _drop_file(self) -> None:
        self.close()
        for suffix in ("", "-wal", "-shm"):
            self._path.with_name(self._path.name + suffix).unlink(missing_ok=True)
        self._heads, self._number, self._segment_first = {}, 0, 0


class _TooLarge(Exception):
    """A snapshot takes more than half of the maximum size, which leaves too little room for changes."""


def encode_entry(deltas: Iterable[Delta], dropped: Iterable[Origin]) -> bytes:
    """Encode the content of an entry with MessagePack."""
    body: bytes = msgpack.packb(
        [
            [
                [
                    *delta.origin,
                    delta.since,
                    delta.head.seq,
                    delta.head.floor,
                    delta.head.fingerprint.to_bytes(FINGERPRINT_SIZE, "big"),
                    [[fact.seq, fact.key, fact.kind, fact.body] for fact in delta.facts],
                ]
                for delta in deltas
            ],
            [list(origin) for origin in dropped],
        ]
    )
    return body


def check_schema(database: sqlite3.Connection) -> None:
    """Check that a database is a history that this version can read. Raises: sqlite3.DatabaseError."""
    if database.execute("PRAGMA application_id").fetchone()[0] != APPLICATION_ID:
        raise sqlite3.DatabaseError("the database belongs to another program")
    version = database.execute("PRAGMA user_version").fetchone()[0]
    if version != SCHEMA_VERSION:
        raise sqlite3.DatabaseError(f"unsupported schema version {version} (expected {SCHEMA_VERSION})")
