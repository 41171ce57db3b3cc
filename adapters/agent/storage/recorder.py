"""Records the inputs and outputs of the agent's state machine, for replay in the simulator (`weave launch --record`).

Recording is best-effort. If the file cannot be written, recording stops, the reason is logged once and raised as an
alarm, and the agent keeps running. Writes happen on a separate thread, so a hung disk does not block the event loop.
Both the write queue and the file are bounded. An existing recording is renamed to `FILE.1`, so a restarted agent keeps
that of its previous run.

The file is never fsynced: a recording survives an agent crash, but not necessarily a power failure.
"""

import contextlib
import itertools
import os
import platform
import stat
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from queue import SimpleQueue

from adapters.agent.loop import StateMachine
from adapters.agent.part import AgentPart
from core.config import Config, Recovered
from core.effects import Effect
from core.events import Event
from core.formats.recording import (
    HEADER_SIZE,
    MAGIC,
    PREFIX,
    RECORD_SIZE_MAX,
    Begun,
    Ended,
    Failed,
    Found,
    Record,
    Told,
    effect_digests,
    encode,
)
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.log_level import LogLevel, WriteLog
from core.types import Instant

QUEUE_SIZE_MAX = 16 * 1024 * 1024
"""The maximum size of the write queue, in bytes."""
END_SIZE = 1024
"""Bytes of the file that are reserved for the last record."""
REASON_SIZE_MAX = 200
"""The maximum length of the reason for stopping, in characters. At four bytes each, it fits into `END_SIZE`."""
CLOSE_WAIT_S = 5.0
"""How long shutdown waits for a hung disk."""
ADVICE = (
    "to record again, correct that and run 'weave upgrade --force', or change --record or --record-limit with "
    "'weave set'; to turn recording off, run 'weave set --unset record'"
)


class Recorder:
    """One recording. Used on the asyncio thread."""

    def __init__(
        self, path: Path, *, size_max: int, log: WriteLog, create: Callable[[Path], int] | None = None
    ) -> None:
        """Prepare a recording of at most `size_max` bytes at `path`. No file is touched before `begin`.

        `create` returns the descriptor of the file to write to, or raises OSError. By default, the file is a new one
        with mode 0600.
        """
        self._path = path
        self._create = create or _create
        self._size = 0
        self._size_max = size_max
        self._log = log
        self._writer: _Writer | None = None
        self._is_recording = False
        self._failure = ""
        """Why nothing is recorded, as a message; empty while the recording works."""

    def begin(self, config: Config, recovered: Recovered, entropy: int) -> None:
        """Create the file and write the replica's initial state. Blocks on disk I/O."""
        begun = Begun(config, recovered.origin, len(recovered.streams), entropy, platform.python_version())
        try:
            fd = self._create(self._path)
            try:
                self._write_head(fd, begun, recovered)
            except OSError:
                os.close(fd)
                self._path.unlink(missing_ok=True)
                raise
        except OSError as error:
            self._fail(f"cannot record to {self._path}: {error.strerror}")
            return
        self._log(LogLevel.INFO, f"recording to {self._path}, at most {self._size_max} bytes")
        self._writer, self._is_recording = _Writer(fd), True

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield an alarm if the recording has stopped, or could not start."""
        if self._failure:
            yield alarm(Problem.RECORDING_STOPPED, self._failure, ADVICE)

    def record_event(self, at: Instant, event: Event) -> None:
        """Record an event. Must be called before the replica handles it."""
        if self._is_recording:
            self._add(Told(at, event))

    def record_effects(self, effects: list[Effect]) -> None:
        """Record the effects of the last event."""
        if self._is_recording:
            self._add(effect_digests(effects))

    def record_failure(self, error: Exception) -> None:
        """Record that the last event hit a bug, and end the recording."""
        self._end(Failed(repr(error)[:REASON_SIZE_MAX]))

    def end(self, why: str) -> None:
        """End the recording, with the reason."""
        self._end(Ended(why[:REASON_SIZE_MAX]))

    def close(self) -> None:
        """Wait until everything is written, for at most `CLOSE_WAIT_S`."""
        if self._writer is None:
            return
        self._is_recording = False
        write_error = self._writer.close()
        if write_error and not self._failure:
            self._report_end(write_error)

    def _end(self, last: Ended | Failed) -> None:
        if self._writer is not None and self._is_recording:
            self._is_recording = False
            self._writer.put(encode(last))
            # The file is closed at once, so that deleting it frees its space.
            self._writer.put(None)

    def _write_head(self, fd: int, begun: Begun, recovered: Recovered) -> None:
        """Write the records that come before the first event. Raises: OSError."""
        _write(fd, MAGIC)
        self._size = len(MAGIC)
        for record in itertools.chain[Record]((begun,), map(Found, recovered.streams)):
            data = encode(record)
            self._size += len(data)
            if self._size + END_SIZE > self._size_max:
                raise OSError(0, f"the journal's contents exceed the limit of {self._size_max} bytes")
            _write(fd, data)

    def _add(self, record: Record) -> None:
        assert self._writer is not None, "the recording must have begun"
        data = encode(record)
        reason = self._why_not_writable(self._writer, len(data))
        if reason:
            self.end(reason)
            self._report_end(reason)
        else:
            self._size += len(data)
            self._writer.put(data)

    def _why_not_writable(self, writer: _Writer, size: int) -> str:
        """Return why a record of `size` bytes cannot be written; empty if it can."""
        waiting_size, write_error = writer.state()
        if write_error:
            return write_error
        if self._size + size + END_SIZE > self._size_max:
            return f"the limit of {self._size_max} bytes was reached"
        if size > HEADER_SIZE + RECORD_SIZE_MAX:
            return f"a record of {size} bytes is too large"
        if waiting_size + size > QUEUE_SIZE_MAX:
            return f"the disk is too slow or not responding: {waiting_size} bytes are waiting to be written"
        return ""

    def _report_end(self, why: str) -> None:
        self._fail(f"recording to {self._path} has stopped: {why}; the part recorded so far can be replayed")

    def _fail(self, message: str) -> None:
        self._failure = message
        self._log(LogLevel.WARNING, message)


class RecordedReplica:
    """A replica whose events and effects are recorded. The loop uses it in place of the replica."""

    def __init__(self, replica: StateMachine, recorder: Recorder) -> None:
        self._replica = replica
        self._recorder = recorder

    def apply(self, event: Event, at: Instant) -> list[Effect]:
        """Return the effects of an event, after recording both."""
        self._recorder.record_event(at, event)
        try:
            effects = self._replica.apply(event, at)
        except Exception as error:
            # The bug is only recorded here; the loop handles it.
            self._recorder.record_failure(error)
            raise
        self._recorder.record_effects(effects)
        return effects


class Recording(AgentPart):
    """Starts and stops the recorder together with the agent."""

    def __init__(self, recorder: Recorder, config: Config, recovered: Recovered, entropy: int) -> None:
        """`config`, `recovered` and `entropy` are the inputs from which the replica was created."""
        self._recorder = recorder
        self._initial_state = config, recovered, entropy

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield the recorder's alarm."""
        return self._recorder.problems()

    async def start(self) -> None:
        """Start recording. `main` starts this last, so that a failed startup does not replace the last recording."""
        self._recorder.begin(*self._initial_state)

    async def close(self, *, is_final: bool = False) -> None:
        """End the recording and flush it."""
        self._recorder.end("the agent was stopped")
        self._recorder.close()


class _Writer:
    """Writes to the file on a separate thread, until the first error."""

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._lock = threading.Lock()
        self._waiting_size = 0
        self._write_error = ""
        self._queue: SimpleQueue[bytes | None] = SimpleQueue()
        self._thread = threading.Thread(target=self._run, name="recorder", daemon=True)
        self._thread.start()

    def state(self) -> tuple[int, str]:
        """Return the number of queued bytes, and the write error; empty if there was none."""
        with self._lock:
            return self._waiting_size, self._write_error

    def put(self, data: bytes | None) -> None:
        """Queue data to be written; None closes the file."""
        with self._lock:
            self._waiting_size += len(data or b"")
        self._queue.put(data)

    def close(self) -> str:
        """Flush the queue, close the file, and return the write error, or an empty string."""
        self.put(None)
        self._thread.join(CLOSE_WAIT_S)
        return self.state()[1]

    def _run(self) -> None:
        write_error = ""
        while (data := self._queue.get()) is not None:
            if not write_error:
                try:
                    _write(self._fd, data)
                except OSError as error:
                    write_error = error.strerror or str(error)
            with self._lock:
                self._waiting_size -= len(data)
                self._write_error = write_error
        with contextlib.suppress(OSError):
            # An error of an earlier write is reported already.
            os.close(self._fd)


def _create(path: Path) -> int:
    """Create the file and return its descriptor; an earlier recording is renamed to `FILE.1`.

    Raises: OSError, also when `path` is something other than a recording.
    """
    with contextlib.suppress(FileNotFoundError):
        if not stat.S_ISREG(path.lstat().st_mode):
            raise OSError(0, "not a regular file")
        with path.open("rb") as old:
            head = old.read(len(PREFIX))
        if head and head != PREFIX:
            raise OSError(0, "the file exists and is not a recording")
        path.replace(path.with_name(f"{path.name}.1"))
    return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)


def _write(fd: int, data: bytes) -> None:
    """Write all data. Raises: OSError."""
    remaining = memoryview(data)
    while remaining:
        remaining = remaining[os.write(fd, remaining) :]
