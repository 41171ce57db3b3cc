"""The agent's log: level filtering, suppression of repeated lines, and rotation.

Lines go to standard error, which is a file in `/run` unless systemd or Docker collects them. That file is on a tmpfs
and is shared with the agent's child processes, so the agent rotates it itself, like logrotate's `copytruncate`: it
copies the tail of an oversized file to `FILE.1`, replacing the previous copy, and truncates the file.

A line that is repeated within `REPEAT_S` is only counted, and the count is logged later. `--log-level` applies to the
agent and all its child processes.
"""

import contextlib
import os
import sys
import time
from collections import OrderedDict
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import TextIO

from core.log_level import LogLevel

LEVELS = tuple(level.name.lower() for level in LogLevel)
"""Values of `--log-level`."""
SIZE_MAX = 4 * 1024 * 1024
"""The maximum size of the file and of its rotated copy, in bytes."""
MAINTENANCE_S = 5.0
"""How often `maintain` should be called."""
REPEAT_S = 10.0
"""A line that is repeated within this time is only counted."""
LINES_MAX = 256
"""How many of the latest lines are remembered to recognise repetitions."""


@dataclass(slots=True)
class _Line:
    """A recently written line."""

    level: LogLevel
    until_s: float
    """Until then repetitions are only counted; on the monotonic clock."""
    count: int = 0
    """Repetitions so far."""


def selected_level(option: str | None, env: Mapping[str, str]) -> str:
    """Return the level that `--log-level` or `WEAVE_DEBUG` selects."""
    return option or ("debug" if env.get("WEAVE_DEBUG") else "info")


class Log:
    """Writes lines, counts repetitions, and rotates the file."""

    def __init__(
        self, path: Path | None, out: TextIO, clock_s: Callable[[], float] = time.monotonic, *, level: str = "debug"
    ) -> None:
        """Write lines of `level` and above to `out`. `path` is the file to rotate, provided that `out` refers to it.

        Without a path this object never rotates: another process does.
        """
        self._path = path
        self._out = out
        self._clock_s = clock_s
        self._levels = tuple(LogLevel)[LEVELS.index(level) :]
        self._lines: OrderedDict[str, _Line] = OrderedDict()

    def write(self, level: LogLevel, text: str) -> None:
        """Write a line, or count it if it is repeated."""
        if level not in self._levels:
            return
        now_s, line = self._clock_s(), self._lines.get(text)
        if line is not None and now_s < line.until_s:
            line.count += 1
            return
        self._forget(text)
        self._print(level, text)
        self._lines[text] = _Line(level, now_s + REPEAT_S)
        if len(self._lines) > LINES_MAX:
            self._forget(next(iter(self._lines)))

    def maintain(self) -> None:
        """Write the counts of repeated lines, and rotate the file if it is too long."""
        now_s = self._clock_s()
        for text in [text for text, line in self._lines.items() if line.until_s <= now_s]:
            self._forget(text)
        with contextlib.suppress(OSError, ValueError):
            # Standard error may be closed, or may not be a file.
            if self._path is not None:
                self._rotate(self._path, self._out.fileno())

    def _forget(self, text: str) -> None:
        """Forget a line; if it was repeated, write how often."""
        line = self._lines.pop(text, None)
        if line is not None and line.count:
            self._print(line.level, f"{text} ({line.count} times more within {REPEAT_S:g} s)")

    def _rotate(self, path: Path, fd: int) -> None:
        status = os.fstat(fd)
        if status.st_size <= SIZE_MAX or not os.path.samestat(status, os.stat(path)):
            return
        older = path.with_name(f"{path.name}.1")
        try:
            older.unlink(missing_ok=True)
            with path.open("rb") as old, older.open("xb") as new:
                # Only the end is copied, because the file may have grown far beyond the limit.
                old.seek(-SIZE_MAX, os.SEEK_END)
                new.write(old.read(SIZE_MAX))
        except OSError:
            # There may be no space for the copy. New lines are worth more than old ones, so the file is emptied anyway.
            older.unlink(missing_ok=True)
        # All processes have opened the file with O_APPEND, so they continue at its new end.
        os.ftruncate(fd, 0)

    def _print(self, level: LogLevel, text: str) -> None:
        if not text.isprintable():
            # Names come from other hosts; an embedded newline could forge a log line.
            text = "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)
        with contextlib.suppress(OSError):
            # The disk is full or the pipe is broken. That must not stop the agent, and cannot be reported.
            print(f"{level}: {datetime.now(UTC):%Y/%m/%d %H:%M:%S.%f} {text}", file=self._out, flush=True)


class ChildLog:
    """Writes to the agent's log from a process that the agent has started. Only the agent rotates that file."""

    def __init__(self, name: str) -> None:
        """Begin each line with `name`. The level is `info` until `set_level` is called."""
        self._name = name
        self.set_level("info")

    def set_level(self, level: str) -> None:
        """Write lines of this level and above from now on."""
        self._log = Log(None, sys.stderr, level=level)

    def write(self, level: LogLevel, text: str) -> None:
        """Write a line, or count it if it is repeated."""
        self._log.write(level, f"{self._name}: {text}")
