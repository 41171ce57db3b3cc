"""Helpers for all `weave` commands: process setup, error handling, exit statuses and terminal output.

Every command imports this module, so it avoids slow imports.
"""

import atexit
import errno
import gc
import io
import os
import sys
from collections.abc import Buffer, Callable, Mapping, Sequence
from typing import NoReturn, TextIO

COMMAND, AGENT = "adapters.command.cli", "adapters.agent"
"""The entry modules of the two programs."""
EXIT_INTERRUPTED, EXIT_BROKEN_PIPE = 130, 141
"""The statuses that a shell reports for SIGINT and SIGPIPE."""


class Failure(Exception):
    """An error that is printed before the command exits with status 1."""


class _ReaderGone(BaseException):
    """Ends a command whose progress nobody reads any more."""


class _Output(io.FileIO):
    """Standard output or error, which discards what is written after its reader has exited, as `head` does."""

    ends_command = False

    def write(self, data: Buffer) -> int:
        try:
            return super().write(data)
        except (BrokenPipeError, ConnectionResetError) as error:
            if self.ends_command:
                self.ends_command = False
                raise _ReaderGone from error
            return memoryview(data).nbytes


def run_program(action: Callable[[], int]) -> int:
    """Run a command's main function; return the exit status.

    Output is UTF-8 with LF line endings. A closed pipe neither interrupts the command nor changes its status, and a
    full disk causes no traceback.
    """
    # Python would otherwise search all objects for cycles as it exits, which takes a tenth of a short command's time.
    atexit.register(gc.freeze)
    sys.stdout, sys.stderr = _surviving_its_reader(sys.stdout), _surviving_its_reader(sys.stderr)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            # Scripts get the same bytes in every locale.
            stream.reconfigure(encoding="utf-8", errors="backslashreplace", newline="\n")
    try:
        status = action()
        if sys.stdout is not None:
            sys.stdout.flush()
    except _ReaderGone:
        return EXIT_BROKEN_PIPE
    except KeyboardInterrupt:
        return EXIT_INTERRUPTED
    except PermissionError as error:
        if os.geteuid() == 0:
            raise
        # Any code that reads the host's state can be the first to notice a forgotten sudo.
        print_stderr(f"weave must be run as 'root': {error.filename or 'this command'} is for root only{sudo_hint()}")
        return 1
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
        # Otherwise Python would try to flush the buffer again at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
        print(f"weave: {error.filename or 'standard output'}: no space left", file=sys.stderr)
        return 1
    return status


def end_with_reader() -> None:
    """Let this command end with `EXIT_BROKEN_PIPE` once it writes to a standard error that has no reader."""
    output = getattr(getattr(sys.stderr, "buffer", None), "raw", None)
    if isinstance(output, _Output):
        output.ends_command = True


def exec_program(module: str, args: Sequence[str], env: Mapping[str, str] | None = None) -> NoReturn:
    """Replace this process with another of our programs, keeping the PID."""
    for stream in (sys.stdout, sys.stderr):
        if stream is not None:
            stream.flush()
    os.execve(sys.executable, (sys.executable, "-P", "-m", module, *args), os.environ if env is None else env)


def sanitize_for_terminal(text: str) -> str:
    """Replace control characters with `?`, except tabs and newlines.

    Names are untrusted, because any host on the network can set them.
    """
    if text.replace("\n", "").replace("\t", "").isprintable():
        return text
    return "".join(char if char in "\n\t" or char.isprintable() else "?" for char in text)


def is_terminal() -> bool:
    """Return whether the output goes to a terminal. Scripts must not get messages that they do not expect."""
    return sys.stdout is not None and sys.stdout.isatty()


def sudo() -> str:
    """Return the prefix that this user needs for commands that require root."""
    return "sudo " if os.environ.get("SUDO_USER") else ""


def sudo_hint() -> str:
    """Return the end of a message about missing privileges. Scripts get Weave Net's message unchanged."""
    return "; repeat the command with sudo" if is_terminal() else ""


def show(text: str) -> None:
    """Print a result: unchanged to scripts, without control characters to a terminal."""
    print(sanitize_for_terminal(text) if is_terminal() else text, end="")


def print_stderr(text: str) -> None:
    """Print a message to standard error; nothing if it is empty."""
    # If standard error is closed, `print` would use standard output, which a script may read.
    if text and sys.stderr is not None:
        print(sanitize_for_terminal(text), file=sys.stderr)


def warn(text: str) -> None:
    """Print a warning to standard error, whether or not that is a terminal; nothing if it is empty."""
    print_stderr(text and f"WARNING: {text}")


def ensure_root() -> None:
    """Raise Failure unless we are root."""
    if os.geteuid() != 0:
        raise Failure(f"weave must be run as 'root'{sudo_hint() or ' when run locally'}")


def protect_files() -> None:
    """Make new files writable only by their owner, whatever the umask, because root trusts their content."""
    os.umask(os.umask(0o022) | 0o022)


def _surviving_its_reader(stream: TextIO) -> TextIO:
    """Return a replacement for a standard stream of this process. One that is closed or redirected in Python stays."""
    if not isinstance(stream, io.TextIOWrapper) or stream not in (sys.__stdout__, sys.__stderr__):
        return stream
    stream.flush()
    buffer = io.BufferedWriter(_Output(stream.fileno(), "w", closefd=False))
    return io.TextIOWrapper(buffer, "utf-8", line_buffering=stream.line_buffering or stream.write_through)
