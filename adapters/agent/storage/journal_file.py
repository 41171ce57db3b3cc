"""Reads, writes and verifies the SQLite file of the journal, which holds this host's copy of the replicated state.

The replicated state consists of key-value records, called facts. The facts that one host has written form that host's
stream. The file has one row per fact, so the cost of a commit depends on the size of the change, not on the size of the
state. It also has one row per stream, with checksums that detect corruption when the file is opened.

All calls block on disk I/O. `journal.py` locks the file, and runs the commits on a dedicated thread.

The journal preallocates 4 MiB for its log if at least 8 MiB are free.
"""

import errno
import os
import shutil
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from hashlib import blake2b
from pathlib import Path
from types import NoneType
from urllib.parse import quote

from adapters.agent.part import StartError
from adapters.agent.storage.sqlite_tables import ignore_strict, is_typed, without_strict
from adapters.shared.wal_index import convert_index, create_index
from core.config import Recovered
from core.effects import Persist
from core.types import PeerName
from crdt.fact import Delta, Fact, Origin, StreamHead
from crdt.store import Joined, Store

APPLICATION_ID = 0x57454156
"""`WEAV` in ASCII: the SQLite `application_id` that identifies a journal."""
SCHEMA_VERSION = 1
FINGERPRINT_SIZE = 16
INCARNATION_MAX = 1 << 40
"""In seconds. Neither a clock nor a counter reaches this, so a higher number is corrupt and must not be continued."""
BUSY_S = 2.0
"""How long to wait if an administrator has a transaction open on the file."""
PAGE_SIZE = 2048
"""For new files. A commit changes a few hundred bytes, but writes several whole pages, which wears out SD cards. With
smaller pages, many facts would need an overflow page."""
WAL_KEPT_SIZE = 4 * 1024 * 1024
"""The size to which the write-ahead log is preallocated, and truncated after a burst. SQLite's automatic checkpoints
start at 1,000 pages, which is no more than this."""
SET_ASIDE_MAX = 16
"""The number of corrupt files that are kept for analysis. Beyond that, the newest replaces the last one."""

_SCHEMA = (
    "CREATE TABLE self (peer TEXT NOT NULL, incarnation INTEGER NOT NULL, checksum BLOB NOT NULL)",
    "CREATE TABLE streams (id INTEGER PRIMARY KEY, peer TEXT NOT NULL, incarnation INTEGER NOT NULL, "
    "seq INTEGER NOT NULL, floor INTEGER NOT NULL, fingerprint BLOB NOT NULL, checksum BLOB NOT NULL, "
    "UNIQUE (peer, incarnation))",
    "CREATE TABLE facts (stream INTEGER NOT NULL, key TEXT NOT NULL, seq INTEGER NOT NULL, kind TEXT NOT NULL, "
    "body BLOB, PRIMARY KEY (stream, key)) WITHOUT ROWID",
    "CREATE INDEX deletions ON facts (stream, seq) WHERE body IS NULL",
)
_ENVIRONMENT_ERRORS = frozenset(
    (
        sqlite3.SQLITE_AUTH,
        sqlite3.SQLITE_BUSY,
        sqlite3.SQLITE_CANTOPEN,
        sqlite3.SQLITE_FULL,
        sqlite3.SQLITE_IOERR,
        sqlite3.SQLITE_LOCKED,
        sqlite3.SQLITE_NOMEM,
        sqlite3.SQLITE_PERM,
        sqlite3.SQLITE_READONLY,
    )
)
"""Errors that are caused by the environment, and do not mean that the file is corrupt."""
UNWRITABLE = (errno.ENOSPC, errno.EDQUOT, errno.EROFS)
"""Errors of a disk that can be read, but not written."""


class JournalError(StartError):
    """The journal cannot be used; the message gives the remedy."""


class _Damaged(Exception):
    """The file is damaged, or is not a journal of this host."""


class _Refused(Exception):
    """A commit would leave a gap in a stream. This is not a disk error."""


@dataclass(frozen=True, slots=True)
class OpenedJournal:
    """The open file of a journal, and what it held."""

    file: JournalFile | UnwritableJournalFile
    recovered: Recovered
    """The streams that it held, verified."""
    notes: tuple[str, ...]
    """What was wrong with the file, for the log; normally empty."""


class JournalFile:
    """An open journal file. Only one thread may use it at a time.

    Invariant: after the same deltas, the file holds the same facts of a stream as the in-memory merge (`Store.join`)
    would. A delta that would leave a gap is therefore rejected, together with the rest of its commit.
    """

    def __init__(self, path: Path, *, is_in_memory: bool = False) -> None:
        self._path = path
        # `isolation_level=None`: this code begins and ends all transactions itself. `check_same_thread=False`: one
        # thread opens the file, and then another one writes.
        self._database = sqlite3.connect(
            ":memory:" if is_in_memory else path, timeout=BUSY_S, isolation_level=None, check_same_thread=False
        )

    @staticmethod
    def open(path: Path, peer: PeerName, *, wall_ms: int) -> OpenedJournal:
        """Open the file. Create a new one if there is none, or if the file is damaged or belongs to another peer.

        The number of a new incarnation is the wall clock in seconds, or higher if the file contains a higher one.

        Raises: JournalError when the disk reports an error, unless it only refuses to write and the file is intact.
        """
        new_incarnation = max(wall_ms // 1000, 1)
        try:
            return _open_or_replace(path, peer, new_incarnation)
        except (sqlite3.Error, OSError) as error:
            copy = _open_copy(path, peer, new_incarnation) if _is_unwritable(error) else None
            if copy is None:
                raise JournalError(_open_error_text(path, error)) from None
            note = f"{_open_error_text(path, error)}; until then containers stay connected, but changes are refused"
            return replace(copy, file=UnwritableJournalFile(path, copy), notes=(*copy.notes, note))

    def commit(self, persists: Sequence[Persist]) -> list[str | None]:
        """Write all commits in one transaction; return for each why it failed, or None if it succeeded.

        After a disk error, nothing is written. The file is synced if any of the commits has the `sync` flag. O(facts
        in the deltas), regardless of the length of the streams."""
        database = self._database
        is_sync = any(persist.sync for persist in persists)
        try:
            # In WAL mode, FULL syncs at each commit and NORMAL at each checkpoint.
            database.execute(f"PRAGMA synchronous = {'FULL' if is_sync else 'NORMAL'}")
            database.execute("BEGIN IMMEDIATE")
            results = [self._apply(persist) for persist in persists]
            database.execute("COMMIT")
        except sqlite3.Error as error:
            # After some errors SQLite has rolled back already.
            if database.in_transaction:
                database.execute("ROLLBACK")
            return [error_text(self._path, error)] * len(persists)
        return results

    def streams(self) -> Iterator[Delta]:
        """Yield all streams of the file, each as one delta. O(all facts)."""
        for _, delta, _ in self._stored():
            yield delta

    def close(self) -> None:
        """Close the file. SQLite merges the write-ahead log into it."""
        self._database.close()

    def _apply(self, persist: Persist) -> str | None:
        database = self._database
        database.execute("SAVEPOINT one")
        try:
            for delta in persist.deltas:
                self._merge(delta)
            for origin in persist.dropped:
                self._forget(origin)
        except _Refused as refused:
            database.execute("ROLLBACK TO one")
            database.execute("RELEASE one")
            return str(refused)
        database.execute("RELEASE one")
        return None

    def _merge(self, delta: Delta) -> None:
        """Change the rows of a stream as `Store.join` changes a stream in memory. Raises: _Refused."""
        database, origin, head = self._database, delta.origin, delta.head
        row = database.execute(
            "SELECT id, seq FROM streams WHERE peer = ? AND incarnation = ?", (origin.peer, origin.incarnation)
        ).fetchone()
        stream, stored_seq = (None, 0) if row is None else row
        if head.seq <= stored_seq:
            return
        if delta.since > stored_seq:
            raise _Refused(
                f"journal {self._path}: facts {stored_seq + 1} to {delta.since} of {origin.peer} are missing, "
                "because an earlier commit failed"
            )
        values = (
            head.seq,
            head.floor,
            head.fingerprint.to_bytes(FINGERPRINT_SIZE, "big"),
            _checksum(origin.peer, origin.incarnation, head.seq, head.floor, head.fingerprint),
        )
        if stream is None:
            stream = database.execute(
                "INSERT INTO streams (peer, incarnation, seq, floor, fingerprint, checksum) VALUES (?, ?, ?, ?, ?, ?)",
                (origin.peer, origin.incarnation, *values),
            ).lastrowid
        else:
            database.execute(
                "UPDATE streams SET seq = ?, floor = ?, fingerprint = ?, checksum = ? WHERE id = ?", (*values, stream)
            )
        if delta.since == 0:
            database.execute("DELETE FROM facts WHERE stream = ?", (stream,))
        database.executemany(
            "INSERT OR REPLACE INTO facts (stream, key, seq, kind, body) VALUES (?, ?, ?, ?, ?)",
            [
                (stream, fact.key, fact.seq, fact.kind, fact.body)
                for fact in delta.facts
                if delta.since == 0 or fact.seq > stored_seq
            ],
        )
        database.execute("DELETE FROM facts WHERE stream = ? AND body IS NULL AND seq <= ?", (stream, head.floor))

    def _forget(self, origin: Origin) -> None:
        row = self._database.execute(
            "SELECT id FROM streams WHERE peer = ? AND incarnation = ?", (origin.peer, origin.incarnation)
        ).fetchone()
        if row is not None:
            self._delete(row[0])

    def recover(self, peer: PeerName, new_incarnation: int, notes: tuple[str, ...]) -> OpenedJournal:
        """Verify all streams, delete damaged ones, and write peer name and incarnation. Synced on return.

        Every stream is verified against its summary row (the head), and the head against a checksum. Gossip restores
        the deleted stream of another host. If this host's own stream is damaged, the host starts a new incarnation: a
        fresh stream that supersedes the old one.

        `new_incarnation` is the number of the incarnation if a new one begins and the file contains no higher number.
        Raises: _Damaged when the file belongs to another peer, or its peer name is damaged.
        """
        database = self._database
        database.execute("PRAGMA synchronous = FULL")
        database.execute("BEGIN IMMEDIATE")
        row = database.execute("SELECT peer, incarnation, checksum FROM self").fetchone()
        if row is not None and not (is_typed(row, str, int, bytes) and row[2] == _checksum(row[0], row[1])):
            raise _Damaged("checksum mismatch in the peer name")
        if row is not None and row[0] != peer:
            raise _Damaged(f"it belongs to peer {row[0]}, but this host is {peer}")
        # The newest incarnation of this host is the present one. After a rollback of the journal, the replica continues
        # under a higher number.
        current: int = max(row[1] if row else 0, _highest_incarnation(database, peer))
        messages, streams, store = list(notes), [], Store()
        is_new, has_own, has_lost = row is None, False, False
        for stream, delta, is_intact in self._stored():
            if is_intact and isinstance(store.join(delta), Joined):
                streams.append(delta)
                has_own = has_own or delta.origin == Origin(peer, current)
                continue
            self._delete(stream)
            has_lost = True
            text = f"journal {self._path}: discarded the facts of {delta.origin.peer}: checksum mismatch"
            messages.append(text)
        if has_lost and not has_own:
            # The lost stream may be ours, even if its row shows another name, because that may be damaged, too.
            is_new = True
            messages.append("this host starts a new incarnation and recovers its state from its peers")
        incarnation = max(new_incarnation, current + 1) if is_new else current
        database.execute("DELETE FROM self")
        database.execute("INSERT INTO self VALUES (?, ?, ?)", (peer, incarnation, _checksum(peer, incarnation)))
        database.execute("COMMIT")
        return OpenedJournal(self, Recovered(Origin(peer, incarnation), tuple(streams)), tuple(messages))

    def _stored(self) -> Iterator[tuple[int, Delta, bool]]:
        """Yield for each stream: its row number, the stream as one delta, and whether its checksum is right."""
        heads = self._database.execute(
            "SELECT id, peer, incarnation, seq, floor, fingerprint, checksum FROM streams ORDER BY peer, incarnation"
        ).fetchall()
        for row in heads:
            if not is_typed(row, int, str, int, int, int, bytes, bytes):
                yield row[0], Delta(Origin(str(row[1]), 0), 0, StreamHead(0, 0, 0), ()), False
                continue
            stream, peer, incarnation, seq, floor, packed, checksum = row
            rows = self._database.execute(
                "SELECT seq, key, kind, body FROM facts WHERE stream = ? ORDER BY seq", (stream,)
            ).fetchall()
            is_intact = all(is_typed(fact, int, str, str, (bytes, NoneType)) for fact in rows)
            fingerprint = int.from_bytes(packed, "big")
            head = StreamHead(seq, floor, fingerprint)
            delta = Delta(Origin(peer, incarnation), 0, head, tuple(Fact(*fact) for fact in rows if is_intact))
            yield stream, delta, is_intact and checksum == _checksum(peer, incarnation, seq, floor, fingerprint)

    def _delete(self, stream: int) -> None:
        self._database.execute("DELETE FROM facts WHERE stream = ?", (stream,))
        self._database.execute("DELETE FROM streams WHERE id = ?", (stream,))


class UnwritableJournalFile:
    """Stands in for a file that could be read at the start, but not written. Each commit tries to open it again.

    If the disk is full or read-only, the agent still starts, from an in-memory copy of the file. Each commit fails
    until the file can be opened for writing.
    """

    def __init__(self, path: Path, copy: OpenedJournal) -> None:
        self._path = path
        self._origin = copy.recovered.origin
        self._file = copy.file
        self._is_copy = True

    def commit(self, persists: Sequence[Persist]) -> list[str | None]:
        """Write all commits as `JournalFile.commit` does, once the disk allows that."""
        if self._is_copy:
            try:
                opened = _open_or_replace(self._path, PeerName(self._origin.peer), self._origin.incarnation)
            except (sqlite3.Error, OSError, JournalError) as error:
                return [_open_error_text(self._path, error)] * len(persists)
            self._file.close()
            self._file, self._is_copy = opened.file, False
        return self._file.commit(persists)

    def streams(self) -> Iterator[Delta]:
        """Yield all streams of the file, each as one delta. O(all facts)."""
        return self._file.streams()

    def close(self) -> None:
        """Close the file or its copy."""
        self._file.close()


def error_text(path: Path, error: sqlite3.Error) -> str:
    """Return a message that says what failed and what to do about it."""
    code = _primary_code(error)
    if code == sqlite3.SQLITE_FULL:
        return _full_text(path)
    name = getattr(error, "sqlite_errorname", type(error).__name__)
    if code in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB):
        return f"journal {path}: {error} ({name}); restart the agent, which moves the file aside and creates a new one"
    if code in (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED):
        return f"journal {path}: {error} ({name}); stop the program that has it open"
    return f"journal {path}: {error} ({name}); check the disk and the permissions of {path.parent}"


def _open_error_text(path: Path, error: Exception) -> str:
    """Return a message that says why the file cannot be opened and what to do about it."""
    if isinstance(error, sqlite3.Error):
        # When SQLite cannot grow its shared-memory file, it reports an I/O error and not the full disk.
        is_full = getattr(error, "sqlite_errorname", "") == "SQLITE_IOERR_SHMSIZE"
        return _full_text(path) if is_full else error_text(path, error)
    if isinstance(error, OSError):
        return f"journal {path}: {(error.strerror or str(error)).lower()}; it must be a writable file"
    return str(error)


def _full_text(path: Path) -> str:
    return f"journal {path}: no space left on device; free space under {path.parent}"


def _is_unwritable(error: sqlite3.Error | OSError) -> bool:
    """Return whether an error may mean that the disk is full or read-only."""
    if isinstance(error, OSError):
        return error.errno in UNWRITABLE
    codes = (sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR, sqlite3.SQLITE_READONLY, sqlite3.SQLITE_CANTOPEN)
    return _primary_code(error) in codes


def _open_or_replace(path: Path, peer: PeerName, new_incarnation: int) -> OpenedJournal:
    """Open the file; replace it if it is damaged. Raises: sqlite3.Error, OSError, JournalError."""
    try:
        return _open_or_create(path, peer, new_incarnation, ())
    except _Damaged as damage:
        new_incarnation = max(new_incarnation, _incarnation_seen(path, peer) + 1)
        note = _set_aside(path, str(damage))
        return _open_or_create(path, peer, new_incarnation, (note,))


def _open_copy(path: Path, peer: PeerName, new_incarnation: int) -> OpenedJournal | None:
    """Read the file into memory without writing to the disk. Return None unless it holds the stream of this host.

    Raises: JournalError when a newer version wrote the file.
    """
    # Without locks and in exclusive mode, SQLite keeps the index of the write-ahead log in memory. The lock of the
    # journal keeps other agents out. Source: sqlite.org/wal.html, sections 5 and 8.
    options = "mode=ro&vfs=unix-none" if path.with_name(f"{path.name}-wal").exists() else "immutable=1"
    copy = JournalFile(path, is_in_memory=True)
    try:
        with closing(sqlite3.connect(f"file:{quote(str(path))}?{options}", uri=True)) as source:
            source.execute("PRAGMA locking_mode = EXCLUSIVE")
            source.backup(copy._database)
        _check_schema(path, copy._database)
        opened = copy.recover(peer, new_incarnation, ())
    except sqlite3.Error, UnicodeError, _Damaged:
        copy.close()
        return None
    if all(delta.origin != opened.recovered.origin for delta in opened.recovered.streams):
        copy.close()
        return None
    return opened


def _create(path: Path) -> None:
    # The file must exist before SQLite opens it: then the write-ahead log gets the same mode.
    os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600))
    path.chmod(0o600)
    convert_index(path)


def _open_or_create(path: Path, peer: PeerName, new_incarnation: int, notes: tuple[str, ...]) -> OpenedJournal:
    """Open the file, or create it.

    Raises: _Damaged; sqlite3.Error when the disk reports an error; JournalError when a newer version wrote the file.
    """
    _create(path)
    file = None
    try:
        ignore_strict(path, APPLICATION_ID)
        create_index(path)
        file = JournalFile(path)
        _check_schema(path, file._database)
        opened = file.recover(peer, new_incarnation, notes)
        _preallocate_log(path)
        return opened
    except (sqlite3.Error, UnicodeError) as error:
        if file is not None:
            file.close()
        if isinstance(error, sqlite3.Error) and _primary_code(error) in _ENVIRONMENT_ERRORS:
            raise
        # SQLite's message may quote damaged bytes that are not valid text.
        raise _Damaged("unreadable" if isinstance(error, UnicodeError) else str(error)) from None
    except BaseException:
        if file is not None:
            file.close()
        raise


def _preallocate_log(path: Path) -> None:
    """Reserve space for the write-ahead log, so that a host whose disk fills up can still withdraw its lost links.

    SQLite ignores the zeros after the last frame, and holds no lock on this file that closing it could release.
    """
    # The journal works without the reserve, and its commits report any fault of the disk.
    with suppress(OSError), path.with_name(f"{path.name}-wal").open("r+b") as log:
        # The rest of the start needs space too.
        if shutil.disk_usage(path).free >= 2 * WAL_KEPT_SIZE:
            os.posix_fallocate(log.fileno(), 0, WAL_KEPT_SIZE)


def _check_schema(path: Path, database: sqlite3.Connection) -> None:
    database.execute(f"PRAGMA page_size = {PAGE_SIZE}")
    database.execute("PRAGMA journal_mode = WAL")
    database.execute(f"PRAGMA journal_size_limit = {WAL_KEPT_SIZE}")
    if database.execute("SELECT count(*) FROM sqlite_master").fetchone()[0] == 0:
        database.execute("BEGIN IMMEDIATE")
        for statement in _SCHEMA:
            database.execute(statement)
        database.execute(f"PRAGMA application_id = {APPLICATION_ID}")
        database.execute(f"PRAGMA user_version = {SCHEMA_VERSION}")
        database.execute("COMMIT")
        return
    if database.execute("PRAGMA application_id").fetchone()[0] != APPLICATION_ID:
        raise _Damaged("the database belongs to another program")
    version = database.execute("PRAGMA user_version").fetchone()[0]
    if version > SCHEMA_VERSION:
        raise JournalError(
            f"journal {path}: written by a newer version (schema {version}, expected {SCHEMA_VERSION}); run that "
            "version again, or move the file away"
        )
    statements = database.execute("SELECT sql FROM sqlite_master WHERE sql IS NOT NULL").fetchall()
    if sorted(without_strict(str(statement)) for (statement,) in statements) != sorted(_SCHEMA):
        raise _Damaged("its tables do not match the journal schema")
    verdict = database.execute("PRAGMA quick_check(1)").fetchone()[0]
    if verdict != "ok":
        raise _Damaged(str(verdict))


def _checksum(*values: str | int) -> bytes:
    """Return a checksum of 8 bytes over all values."""
    return blake2b("\0".join(str(value) for value in values).encode(), digest_size=8).digest()


def _highest_incarnation(database: sqlite3.Connection, peer: PeerName) -> int:
    """Return the highest incarnation of `peer` among the streams, including damaged ones; 0 if there is none."""
    highest: int = database.execute(
        "SELECT coalesce(max(incarnation), 0) FROM streams WHERE peer = ? AND incarnation <= ?",
        (peer, INCARNATION_MAX),
    ).fetchone()[0]
    return highest


def _incarnation_seen(path: Path, peer: PeerName) -> int:
    """Return the highest incarnation of `peer` that can still be read from a damaged file; 0 if there is none."""
    seen = 0
    for query in ("SELECT incarnation FROM self WHERE peer = ?", "SELECT max(incarnation) FROM streams WHERE peer = ?"):
        database = sqlite3.connect(path, timeout=BUSY_S, isolation_level=None)
        try:
            # With this setting SQLite reads the rest of a truncated file.
            database.execute("PRAGMA writable_schema = ON")
            row = database.execute(query, (peer,)).fetchone()
        except sqlite3.DatabaseError, UnicodeError:
            # This part is unreadable. That is expected in a damaged file.
            continue
        finally:
            database.close()
        if row is not None and isinstance(row[0], int) and row[0] <= INCARNATION_MAX:
            seen = max(seen, row[0])
    return seen


def _set_aside(path: Path, why: str) -> str:
    """Rename a corrupt file, so that a new one can be created; return a message for the log."""
    names = [path.with_name(f"{path.name}.corrupt-{number}") for number in range(1, SET_ASIDE_MAX + 1)]
    new = next((name for name in names if not name.exists()), names[-1])
    os.replace(path, new)
    for suffix in ("-wal", "-shm"):
        companion = path.with_name(path.name + suffix)
        if companion.exists():
            os.replace(companion, new.with_name(new.name + suffix))
    return (
        f"journal {path} cannot be used: {why}; it was moved to {new.name} and a new one created: this host starts a "
        "new incarnation and recovers its state from its peers"
    )


def _primary_code(error: sqlite3.Error) -> int:
    """Return SQLite's primary error code; 0 if the error comes from Python's module and not from SQLite."""
    return int(getattr(error, "sqlite_errorcode", 0)) & 0xFF
