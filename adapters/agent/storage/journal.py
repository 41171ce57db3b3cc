"""The journal: the database that keeps this host's copy of the replicated state across restarts of the agent.

`Journal.open` loads the state at startup. Afterwards, the agent submits each change as a commit. A separate thread
writes the commits to SQLite (`journal_file.py`), so that the event loop never waits for the disk, and confirms them in
the order of submission.

A confirmed commit survives a crash of the agent. It is guaranteed to survive a power failure only if it was submitted
with the `sync` flag, which requests an fsync.
"""

import contextlib
import fcntl
import os
import threading
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from adapters.agent.storage.history import History
from adapters.agent.storage.journal_file import UNWRITABLE, JournalError, JournalFile, OpenedJournal
from adapters.shared.clock import now
from adapters.shared.jobs import report_failure
from core.config import Recovered
from core.effects import Persist
from core.types import Instant, PeerName, Ticket
from crdt.fact import size_of

HISTORY_FILE = "history.db"
"""In the directory of the journal."""
QUEUE_SIZE_MAX = 64 * 1024 * 1024
"""The maximum size of the write queue in bytes. Without a limit, a hung disk would exhaust the machine's memory."""
COMMIT_OVERHEAD = 512
"""The estimated memory overhead of a queued commit, in bytes."""
FACT_OVERHEAD = 128
"""The estimated memory overhead of a queued fact, in bytes."""
UNSYNCED_WAIT_S = 0.2
"""How long a commit without sync waits for others to share its transaction."""

QUIET_S = 0.05
"""The history is written after this long without commits, so that it does not delay them."""
HISTORY_LAG_MAX = 256
"""Commits that may wait to be written to the history. If the agent is killed, the history loses as many."""

Done = Callable[[Ticket, str | None], None]
"""Called with the ticket of a commit, and the reason if it failed."""


class JournalBusy(JournalError):
    """Another agent uses this journal."""


@dataclass(frozen=True, slots=True)
class _Entry:
    """One commit in the queue."""

    persist: Persist
    """What to commit. Without its facts if the queue was full, to free their memory."""
    done: Done
    size: int
    """Its size in the queue's accounting, in bytes."""
    refusal: str | None
    """Why it will not be written. It keeps its place in the queue, so that confirmations stay in order."""


class Journal:
    """Accepts commits on the asyncio thread, and writes them on a dedicated thread.

    Commits that arrive during a write share the next transaction and one fsync (group commit). A commit that requests
    no sync waits up to `UNSYNCED_WAIT_S` for other commits, and never causes an fsync. A disk error rolls back the
    whole transaction, but later transactions are still attempted.

    The same thread writes the history (`adapters/agent/storage/history.py`). To avoid delaying commits, it does so only
    when no commit is pending, or when the history has fallen `HISTORY_LAG_MAX` commits behind.
    """

    def __init__(
        self,
        opened: OpenedJournal,
        lock: int,
        post: Callable[..., object],
        *,
        clock: Callable[[], Instant],
        history: History | None = None,
    ) -> None:
        self.recovered_notes = opened.notes
        """What was wrong with the file when it was opened, for the log."""
        self._file = opened.file
        self._history = history
        self._clock = clock
        self._not_in_history: list[tuple[int, Persist]] = []
        self._lock = lock
        self._post = post
        self._changed = threading.Condition()
        self._queue: list[_Entry] = []
        self._queue_size = 0
        self._is_urgent = False
        self._is_closed = False
        self._thread = threading.Thread(target=self._run, name="journal", daemon=True)
        self._thread.start()

    @staticmethod
    def open(
        path: Path,
        peer: PeerName,
        *,
        post: Callable[..., object],
        clock: Callable[[], Instant] = now,
        history_size_max: int = 0,
    ) -> tuple[Journal, Recovered]:
        """Open or create the journal of `peer`; return it with the streams that it held.

        `post` runs a function on the asyncio thread: `loop.call_soon_threadsafe`. The history beside the journal gets
        at most `history_size_max` bytes; there is none if that is 0. A new directory gets mode 0700, new files 0600.

        Raises: JournalBusy, JournalError.
        """
        lock = _take_lock(path)
        try:
            opened = JournalFile.open(path, peer, wall_ms=clock().wall_ms)
        except BaseException:
            os.close(lock)
            raise
        history = None
        if history_size_max:
            history = History(path.with_name(HISTORY_FILE), opened.file.streams, size_max=history_size_max)
            streams = opened.recovered.streams
            heads = {delta.origin: (delta.head.seq, delta.head.fingerprint) for delta in streams}
            history.begin(heads, clock().wall_ms)
        return Journal(opened, lock, post, clock=clock, history=history), opened.recovered

    def submit(self, persist: Persist, done: Done) -> None:
        """Queue a commit. `done` is called later on the asyncio thread, in order of submission."""
        size = _size_of(persist)
        with self._changed:
            assert not self._is_closed
            refusal = None
            # A single commit may have any size: after a disk error, one commit saves the whole store.
            if self._queue and self._queue_size + size > QUEUE_SIZE_MAX:
                refusal = f"the disk is too slow or not responding: {self._queue_size} bytes are waiting to be written"
                persist, size = Persist(persist.ticket, (), (), persist.sync), 0
            self._queue.append(_Entry(persist, done, size, refusal))
            self._queue_size += size
            self._is_urgent = self._is_urgent or persist.sync
            # Otherwise the thread is already waiting for the end of the batch.
            if persist.sync or len(self._queue) == 1:
                self._changed.notify()

    @property
    def history_error(self) -> str:
        """Return why the history cannot be written; empty if it can, or if it is disabled."""
        problem = "" if self._history is None else self._history.problem
        return f"cannot write the history: {problem}" if problem else ""

    def close(self) -> None:
        """Write the queue, then close the file. Blocks for as long as the disk takes."""
        with self._changed:
            if self._is_closed:
                return
            self._is_closed = True
            self._changed.notify()
        self._thread.join()
        self._file.close()
        if self._history is not None:
            self._history.close()
        os.close(self._lock)

    def _run(self) -> None:
        try:
            while batch := self._take():
                self._write(batch)
        except Exception as bug:
            # A bug must end the agent. This thread cannot do that, so it raises the exception on the asyncio thread.
            self._post_report(partial(_raise, bug))

    def _take(self) -> list[_Entry]:
        """Wait for commits and return all that are queued; an empty list when the journal is closed."""
        if self._not_in_history:
            self._write_history()
        with self._changed:
            self._changed.wait_for(lambda: self._queue or self._is_closed)
            self._changed.wait_for(lambda: self._is_urgent or self._is_closed, UNSYNCED_WAIT_S)
            batch, self._queue = self._queue, []
            self._queue_size = 0
            self._is_urgent = False
            return batch

    def _write(self, batch: list[_Entry]) -> None:
        accepted = [entry.persist for entry in batch if entry.refusal is None]
        results = iter(self._file.commit(accepted) if accepted else ())
        reports = [(entry, next(results) if entry.refusal is None else entry.refusal) for entry in batch]
        self._post_report(partial(_report, reports))
        if self._history is not None:
            at_ms = self._clock().wall_ms
            self._not_in_history.extend((at_ms, entry.persist) for entry, why in reports if why is None)

    def _write_history(self) -> None:
        """Write commits to the history, if no new one arrives within `QUIET_S` or `HISTORY_LAG_MAX` wait for it."""
        assert self._history is not None, "commits are queued only if there is a history"
        with self._changed:
            self._changed.wait_for(lambda: self._queue or self._is_closed, QUIET_S)
            is_busy = bool(self._queue) and len(self._not_in_history) < HISTORY_LAG_MAX
        if not is_busy:
            try:
                self._history.append(self._not_in_history)
            except Exception as error:
                # The history is optional. With a later commit, it opens its file again and begins a new segment.
                self._history.close()
                self._post_report(partial(report_failure, "writing the history", error))
            self._not_in_history = []

    def _post_report(self, report: Callable[[], None]) -> None:
        # After the asyncio loop has ended, confirmations have no receiver, but the queue is still written.
        with contextlib.suppress(RuntimeError):
            self._post(report)


def _report(reports: list[tuple[_Entry, str | None]]) -> None:
    for entry, why in reports:
        entry.done(entry.persist.ticket, why)


def _raise(bug: Exception) -> None:
    raise bug


def _size_of(persist: Persist) -> int:
    facts = (fact for delta in persist.deltas for fact in delta.facts)
    return COMMIT_OVERHEAD + sum(FACT_OVERHEAD + size_of(fact) for fact in facts)


def _open_lock_file(name: Path) -> int:
    """Open or create the lock file. On a read-only disk it can still be locked. Raises: OSError."""
    try:
        name.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        return os.open(name, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        if error.errno not in UNWRITABLE or not name.exists():
            raise
        return os.open(name, os.O_RDONLY | os.O_CLOEXEC)


def _take_lock(path: Path) -> int:
    """Lock the journal; return the descriptor of the lock file. Closing it releases the lock."""
    name = path.with_name(f"{path.name}.lock")
    try:
        lock = _open_lock_file(name)
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise JournalError(f"journal {path}: cannot open {name}: {reason}; the directory must be writable") from None
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        holder = os.read(lock, 32).decode("ascii", "replace").strip() or "unknown"
        os.close(lock)
        raise JournalBusy(
            f"journal {path} is in use by the agent with process id {holder}; stop that agent first, or use another "
            "--data-dir"
        ) from None
    # The process ID only helps to write a better message, so errors do not matter. The first commit reports a full
    # disk.
    with contextlib.suppress(OSError):
        os.ftruncate(lock, 0)
        os.pwrite(lock, f"{os.getpid()}\n".encode(), 0)
    return lock
