"""How the two programs begin and end that `weave VERB` runs: the command, and the agent's for what needs its code.

Each command loads this module, so it imports nothing that takes long to load.
"""

from __future__ import annotations

import errno
import io
import os
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import NoReturn

COMMAND, AGENT = "adapters.command.cli", "adapters.agent"
"""The modules that are these programs."""
EXIT_INTERRUPTED = 130


class Failure(Exception):
    """The message that the user gets before the command ends with status 1."""


def run_program(action: Callable[[], int]) -> int:
    """Run a program that prints for people and scripts; return the exit status.

    Lines end in LF, also on a terminal. A reader that has ended and a full disk are no bugs.
    """
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            # Scripts read the same bytes whatever the language of their environment.
            stream.reconfigure(encoding="utf-8", errors="backslashreplace", newline="\n")
    try:
        status = action()
        if sys.stdout is not None:
            sys.stdout.flush()
    except BrokenPipeError:
        # The program that read our output has ended, as `head` does.
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
        return 0
    except KeyboardInterrupt:
        return EXIT_INTERRUPTED
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
        # Python would try to write the rest of the buffer once more at its end.
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
        print(f"weave: {error.filename or 'standard output'}: no space left", file=sys.stderr)
        return 1
    return status


def exec_program(module: str, words: Sequence[str], env: Mapping[str, str] | None = None) -> NoReturn:
    """Go on as another program, with the same process id."""
    for stream in (sys.stdout, sys.stderr):
        if stream is not None:
            stream.flush()
    os.execve(sys.executable, (sys.executable, "-P", "-m", module, *words), os.environ if env is None else env)


def sanitize_for_terminal(text: str) -> str:
    """Return a text as a terminal may have it: `?` for signs that would do something there; tabs and line ends stay.

    Names may come from anybody who is on the network.
    """
    if text.replace("\n", "").replace("\t", "").isprintable():
        return text
    return "".join(sign if sign in "\n\t" or sign.isprintable() else "?" for sign in text)


def is_terminal() -> bool:
    """Say whether a person reads the output. Scripts get no messages that they do not know."""
    return all(stream is not None and stream.isatty() for stream in (sys.stdout, sys.stderr))


def sudo() -> str:
    """Return what this user types before a command that needs root."""
    return "sudo " if os.environ.get("SUDO_USER") else ""


def show(text: str) -> None:
    """Print a result: unchanged to scripts, without control characters to a terminal."""
    print(sanitize_for_terminal(text) if sys.stdout is not None and sys.stdout.isatty() else text, end="")


def tell(text: str) -> None:
    """Print a message to standard error; nothing if it is empty."""
    if text:
        print(sanitize_for_terminal(text), file=sys.stderr)


def warn(text: str) -> None:
    """Print a warning to standard error, whether or not that is a terminal; nothing if it is empty."""
    tell(text and f"WARNING: {text}")


def ensure_root() -> None:
    """Raise Failure unless we are root."""
    if os.geteuid() != 0:
        raise Failure("weave must be run as 'root' when run locally")


def protect_files() -> None:
    """Let nobody else change the files that this process makes, whatever its umask: root acts on what they say."""
    os.umask(os.umask(0o022) | 0o022)
