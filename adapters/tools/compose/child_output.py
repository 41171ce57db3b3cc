"""Runs a program whose output the user sees, so that a closed pipe cannot kill it in the middle of a change.

A terminal or a file is passed to the program. A pipe is fed by this process, which outlives the pipe's reader
(`adapters.shared.command_line.run_program`).
"""

import os
import stat
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import TextIO

CHUNK_SIZE = 65_536
STDOUT, STDERR = 1, 2


def run_shown(command: Sequence[str], stdin: str, env: Mapping[str, str]) -> int:
    """Run a program, and return its exit status. Raises: OSError."""
    with _relayed(sys.stdout, STDOUT) as stdout, _relayed(sys.stderr, STDERR) as stderr:
        return subprocess.run(
            command, input=stdin, stdout=stdout, stderr=stderr, env=env, encoding="utf-8", errors="replace"
        ).returncode


@contextmanager
def _relayed(stream: TextIO | None, fd: int) -> Iterator[int | None]:
    """Yield a descriptor whose data is copied to a standard stream; None if the program can inherit the stream."""
    if stream is None or stat.S_IFMT(os.fstat(fd).st_mode) not in (stat.S_IFIFO, stat.S_IFSOCK):
        yield None
        return
    stream.flush()
    reader, writer = os.pipe()
    relay = threading.Thread(target=_copy, args=(reader, stream), daemon=True)
    relay.start()
    try:
        yield writer
    finally:
        os.close(writer)
        relay.join()


def _copy(reader: int, stream: TextIO) -> None:
    with open(reader, "rb", buffering=0) as pipe:
        while chunk := pipe.read(CHUNK_SIZE):
            stream.buffer.write(chunk)
            stream.buffer.flush()
